"""What ``--until-empty`` waits for at a limit, and what it says about the rest."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs import Limit, enqueue_many
from django_pgjobs.definitions.registry import registry
from django_pgjobs.store.claim.claiming import count_limited_jobs
from django_pgjobs.testing import run_jobs
from django_pgjobs.worker.worker import ExitReason, Worker, seconds_until_room
from tests import factories
from tests.store import rows
from tests.worker.stepped import options_of


def noop(): ...


@pytest.mark.parametrize(("rate", "left"), [("per_second", 0), ("per_day", 2)])
def test_a_burst_worker_waits_for_a_rate_or_names_it(tables, declare, caplog, rate, left):
    sent = []

    @declare(limits=[Limit("sms", **{rate: 3})])
    def send():
        sent.append(1)

    enqueue_many([send.prepare()] * 5)

    assert Worker(options_of(until_empty=True), registry).run() is ExitReason.ASKED

    assert len(sent) == 5 - left
    assert ("sms: 2" in caplog.text) == bool(left)


@pytest.mark.parametrize("obstacle", [None, "other queue", "pause", "zero", "exhausted"])
def test_it_waits_only_for_jobs_that_it_could_then_run(connection, obstacle):
    override = 0 if obstacle == "zero" else None
    factories.LimitFactory(per_period=1, period=timedelta(minutes=1), per_period_override=override)
    rows.add_use("limit bank", used_at=factories.server_now())
    rows.blocked_job("limit bank", queue_name="mail" if obstacle == "other queue" else "default")
    if obstacle == "pause":
        factories.PausedQueueFactory(queue_name="default")
    if obstacle == "exhausted":
        rows.add_use("exhausted bank", used_at=rows.FUTURE)

    seconds = seconds_until_room(count_limited_jobs(connection, ["default"]))

    assert (seconds is None) == bool(obstacle)


def test_run_jobs_never_waits(db, declare):
    send = declare(name="send", limits=[Limit("sms", per_minute=3)])(noop)
    enqueue_many([send.prepare()] * 5)

    assert len(run_jobs()) == 3


def test_run_jobs_gets_past_a_backlog_that_waits_for_a_spent_budget(db, declare):
    own = Limit("shop", concurrency=1, per_tenant=True)
    ask = declare(name="ask", limits=[Limit("llm", per_day=1), own])(noop)
    sync = declare(name="sync", limits=[own])(noop)
    for name in (ask.name, ask.name, ask.name, sync.name):
        rows.blocked_job(own.gate_of(0, {}), job_name=name, held_cost=1)

    assert [run.name for run in run_jobs()] == ["ask", "sync"]
