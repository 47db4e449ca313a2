"""Maintenance unblocks jobs at the gates that have changed, and checks no others."""

from __future__ import annotations

import re
from datetime import timedelta

import pytest
from django.db import transaction

from django_pgjobs import Limit, enqueue_batch, enqueue_many, models
from django_pgjobs.exceptions import EnqueueError
from django_pgjobs.maintenance.unblocking import gate_changes
from django_pgjobs.maintenance.unblocking.gate_changes import GateWatcher
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.models.internal import GateChange
from django_pgjobs.operations import actions
from django_pgjobs.producer.gates.dependents import unblock_dependents
from tests.app.jobs import noop
from tests.sql.statements import FILES
from tests.store import calls
from tests.worker.turns import Turns, registry_of, worker

__all__ = ["worker"]


@pytest.fixture
def watch(connection):
    """Return a function that runs one watcher until it has nothing more to do."""
    watcher = GateWatcher(listen=False)

    def watch():
        while watcher.run_once(connection, batch_size=100).is_full:
            pass

    return watch


def pending():
    return list(ActiveJob.objects.filter(status="pending").values_list("id", flat=True))


def test_every_statement_that_finishes_a_job_does_the_follow_up_work():
    ending = [
        file
        for file in FILES
        if re.search(r"DELETE FROM jobs_active\b", file.body)
        and re.search(r"INSERT INTO jobs_completed\b", file.body)
    ]

    assert len(ending) >= 5
    assert [file.name for file in ending if "pgjobs_after_end(" not in file.body] == []


@pytest.mark.parametrize("kind", ["job", "batch", "group", "limit"])
def test_it_unblocks_jobs_that_a_dead_worker_left_blocked(connection, watch, kind):
    worker = Turns(connection, registry_of(concurrency=1 if kind == "limit" else None))
    options = {"group": "a"} if kind == "group" else {}
    first = enqueue_batch([noop.prepare()]) if kind == "batch" else noop.using(**options).enqueue()
    second = noop.using(after=first if kind in {"job", "batch"} else (), **options).enqueue()
    running = worker.begin()
    watch()
    assert pending() == []

    calls.complete(connection, *running)
    watch()

    assert pending() == [second.id]
    assert not GateChange.objects.exists()


def test_it_does_not_look_at_jobs_that_only_wait(connection, watch, monkeypatch):
    parents = enqueue_many(noop.using(delay=timedelta(days=1)).prepare() for _ in range(600))
    enqueue_many(noop.using(after=parent).prepare() for parent in parents)
    watch()
    looked_at = []
    unblock = gate_changes.unblock_at_gates
    monkeypatch.setattr(
        gate_changes,
        "unblock_at_gates",
        lambda connection, gates: looked_at.extend(gates) or unblock(connection, gates),
    )

    actions.cancel(None, [parents[-1].id])
    watch()

    assert set(looked_at) == {f"job {parents[-1].id}"}
    assert CompletedJob.objects.count() == 2


def test_a_parent_that_was_locked_is_marked_later(connect, watch, worker):
    parent, other = noop.enqueue(), connect()
    with other.transaction():
        other.execute("SELECT FROM jobs_active FOR UPDATE")
        child = noop.using(after=parent).enqueue()
        watch()
    watch()

    worker.end(*worker.begin())

    assert pending() == [child.id]


@pytest.mark.parametrize("keys", [1, 5])
def test_a_raised_limit_reaches_all_its_keys(connection, watch, monkeypatch, keys):
    monkeypatch.setattr(gate_changes, "GATES_AT_MOST", 2)
    worker = Turns(
        connection, registry_of(limits=[Limit("bank", concurrency=1, per_tenant=keys > 1)])
    )
    enqueue_many(noop.using(tenant=1 + number % 5).prepare() for number in range(10))
    assert len(worker.begin()) == keys
    watch()

    models.Limit.objects.update(at_a_time_override=2)
    watch()

    assert len(pending()) == keys


@pytest.mark.slow
def test_one_check_cancels_a_long_chain(connection, worker):
    chain = [noop.enqueue()]
    other = noop.using(delay=timedelta(days=1)).enqueue()
    with transaction.atomic():
        for _ in range(50):
            chain.append(noop.using(after=chain[-1]).enqueue())
        undecided = noop.using(after=[other, chain[-1]]).enqueue()
        cleanup = noop.using(after_ended=chain[-1]).enqueue()
    calls.end(connection, *worker.begin(), may_retry=False)

    unblock_dependents(connection, [f"job {chain[0].id}"])

    assert CompletedJob.objects.filter(status="cancelled").count() == 50
    assert f"job {chain[-2].id} " in CompletedJob.objects.get(pk=chain[-1].id).error_message
    assert (pending(), undecided.status) == ([cleanup.id], "blocked")
    assert len(actions.redrive(None, [chain[0].id]).dependents) == 50


@pytest.mark.parametrize("commits", [True, False])
def test_a_batch_waits_for_a_transaction_that_adds_to_it(connection, watch, worker, commits):
    batch = enqueue_batch([noop.prepare()], on_success=noop.prepare())
    callback = ActiveJob.objects.get(status="blocked").pk
    running = worker.begin()

    with transaction.atomic():
        late = noop.using(batch=batch).enqueue()
        worker.end(*running)
        watch()
        assert worker.begin() == []
        transaction.set_rollback(not commits)
    watch()

    assert [job.id for job in worker.drain()] == ([late.id, callback] if commits else [callback])


def test_an_empty_batch_whose_callback_was_unblocked_accepts_no_members(worker):
    batch = enqueue_batch([], on_success=noop.prepare())
    assert len(worker.begin()) == 1

    with pytest.raises(EnqueueError, match=rf"\b{batch.id}\b"):
        noop.using(batch=batch).enqueue()
