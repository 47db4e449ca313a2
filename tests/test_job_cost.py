"""Budgets for one plain job, in counts that don't depend on the machine.

A feature should cost nothing for a job that doesn't use it. If a budget fails, make the new work
conditional or do it once per batch. Raise the budget only for something that every job needs.
"""

from __future__ import annotations

import logging
import sys
import threading
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest
from django.db import connections

from django_pgjobs import enqueue_many, signals
from django_pgjobs.definitions.pools import THREADS
from django_pgjobs.definitions.registry import registry
from django_pgjobs.producer.waking import awake
from django_pgjobs.states import Outcome
from django_pgjobs.worker.attempts import Attempt, build_context
from django_pgjobs.worker.run.execution import Execution
from django_pgjobs.worker.run.stopping.deadlines import DeadlineWatch
from tests.producer.guards.lookups import production_lookups
from tests.store.calls import WORKER, claim_jobs, complete

__all__ = ["production_lookups"]

pytestmark = pytest.mark.quick

#: Calls of the package's own Python functions.
CALLS = {"enqueue": 76, "bulk": 43, "run": 85}

#: Bytes of WAL, without the commit and without full-page images.
WAL = {"enqueue": 500, "claim": 425, "complete": 515}

#: Since Python 3.12, these aren't calls.
INLINED = {"<listcomp>", "<dictcomp>", "<setcomp>"}


@pytest.fixture
def plain(declare, connection):
    @declare(name="tests.plain")
    def plain(order_id):
        pass

    return plain


@pytest.fixture
def count_calls(monkeypatch, caplog):
    """Return a function that counts the calls of a step, without what other tests have set up."""
    monkeypatch.delitem(sys.modules, "sentry_sdk", raising=False)
    for signal in (signals.job_started, signals.job_finished, signals.job_failed):
        monkeypatch.setattr(signal, "receivers", [])
    caplog.set_level(logging.WARNING, "django_pgjobs.worker")

    def count(step):
        calls = Counter()

        def note(frame, event, argument):
            is_ours = frame.f_globals.get("__name__", "").startswith("django_pgjobs")
            if event == "call" and is_ours and frame.f_code.co_name not in INLINED:
                calls[frame.f_code.co_qualname] += 1

        # The first run fills caches.
        step()
        # The test helpers add one to every connection.
        connections["default"].execute_wrappers.clear()
        sys.setprofile(note)
        try:
            step()
        finally:
            sys.setprofile(None)
            connections.close_all()
        return calls

    # A new thread has new connections and no context variables.
    with ThreadPoolExecutor(1) as thread:
        yield lambda step: thread.submit(count, step).result()


@pytest.mark.usefixtures("production_lookups")
def test_the_calls_of_an_enqueue(plain, count_calls):
    def enqueue():
        awake.forget()
        plain.enqueue(order_id=1)

    calls = count_calls(enqueue)

    assert 0 < calls.total() <= CALLS["enqueue"], calls


def test_the_calls_for_each_tenant_of_a_bulk_insert(plain, count_calls):
    requests = [plain.using(tenant=tenant) for tenant in range(1, 501)]

    calls = count_calls(lambda: enqueue_many(one.prepare(order_id=1) for one in requests))

    assert 0 < calls.total() / len(requests) <= CALLS["bulk"], calls


def test_the_calls_of_an_attempt(plain, count_calls, connection):
    enqueue_many([plain.prepare(order_id=1)] * 2)
    jobs, watch, outcomes = claim_jobs(connection).jobs, DeadlineWatch(), []
    execution = Execution(registry=registry, watch=watch, grace=timedelta(seconds=10))

    def run():
        job = jobs.pop()
        attempt = Attempt(job, build_context(job, WORKER, threading.Event()), THREADS)
        execution.run(attempt)
        outcomes.append(attempt.outcome.outcome)

    try:
        calls = count_calls(run)
    finally:
        watch.stop()

    assert outcomes == [Outcome.COMPLETED] * 2
    assert 0 < calls.total() <= CALLS["run"], calls


def test_the_wal_of_a_job(plain, connection):
    wrapper, samples = connections["default"], defaultdict(list)

    def measure(name, step):
        """Run a step, and first try each of its statements. Only their own records count."""
        plans = []

        def explain(execute, sql, params, *rest):
            with connection.transaction(force_rollback=True):
                query = f"EXPLAIN (ANALYZE, WAL, FORMAT JSON) {sql}"
                plans.append(connection.execute(query, params).fetchone()[0][0]["Plan"])
            return execute(sql, params, *rest)

        with wrapper.execute_wrapper(explain):
            result = step()
        if not any(plan["WAL FPI"] for plan in plans):
            samples[name].append(sum(plan["WAL Bytes"] for plan in plans))
        return result

    # Now and then, a statement also prunes or splits a page, or advances a sequence.
    for _ in range(20):
        measure("enqueue", lambda: plain.enqueue(order_id=1))
        (job,) = measure("claim", lambda: claim_jobs(wrapper)).jobs
        assert measure("complete", lambda: complete(wrapper, job)) == [job.id]  # noqa: B023

    written = {name: min(samples[name]) for name in WAL}
    assert all(0 < written[name] <= WAL[name] for name in WAL), written
