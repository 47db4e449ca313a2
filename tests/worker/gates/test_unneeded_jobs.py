"""A fallback that was not needed is no failure: for its hook, its batch or its dependents."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.utils import timezone

from django_pgjobs import enqueue_batch, operations
from django_pgjobs.admin.gates.batch_pages import BatchSummary
from django_pgjobs.models import CompletedJob
from django_pgjobs.store.gates.batches import keep_members
from django_pgjobs.store.gates.dependencies import keep_parents
from django_pgjobs.store.gates.hooks import DeclaredHook, declare_hooks
from django_pgjobs.store.monitoring.lists import list_batches
from django_pgjobs.views import progress_shown
from tests.app.jobs import noop
from tests.worker.dependents import die, fate, ids
from tests.worker.turns import worker

__all__ = ["worker"]

HOUR = timedelta(hours=1)


def test_neither_its_hook_nor_any_job_behind_it_runs(worker):
    hook = DeclaredHook(job_name="tests.noop", hook_name="tests.hook", queue="default")
    declare_hooks(worker.connection, [hook])
    wire = noop.enqueue()
    check = noop.using(after_failed=wire).enqueue()
    letter = noop.using(after=check).enqueue()
    cash = noop.using(after_failed=check).enqueue()

    assert ids(worker.drain()) == [wire.id]
    assert fate(letter) == ("cancelled", f"Not run, because job {check.id} was not needed.")
    assert fate(cash) == ("cancelled", "Not run, because nothing failed.")


@pytest.mark.parametrize("removal", [None, "cancel", "purge", "retention"])
def test_it_stays_neutral_when_it_leaves_the_history(worker, removal):
    batch = enqueue_batch([noop.prepare(), noop.prepare()])
    wire, slow = worker.begin()
    check = noop.using(after_failed=wire.id, batch=batch).enqueue()
    report = noop.using(after=batch).enqueue()
    noop.using(after_failed=batch).enqueue()
    noop.using(after_failed=[check, slow.id]).enqueue()
    worker.end(wire)
    if removal == "retention":
        for keep in (keep_parents, keep_members):
            keep(worker.connection, starts_at=None, ends_at=timezone.now() + HOUR)
        CompletedJob.objects.all().delete()
    elif removal:
        getattr(operations, removal)(check)

    worker.end(slow)

    assert ids(worker.drain()) == [report.id]
    progress = batch.progress()
    assert (progress.total, progress.cancelled, progress.unneeded) == (3, 1, 1)
    assert progress_shown(batch).state == "done"
    (row,) = list_batches(worker.connection, {batch.id: timezone.now() - HOUR}, counted=10)
    assert BatchSummary(row).failed == 0


def test_it_does_not_come_back_with_another_parent(worker):
    wire, audit = noop.enqueue(), noop.enqueue()
    noop.using(after_failed=wire, after_ended=audit).enqueue()
    first, second = worker.begin()
    worker.end(first)
    die(worker, second)

    assert operations.redrive(audit).dependents == []
