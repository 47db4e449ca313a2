"""Changing the priority of enqueued jobs."""

from __future__ import annotations

import pytest

from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import ActiveJob, AuditEntry
from django_pgjobs.operations.actions.priorities import prioritize
from django_pgjobs.testing import run_jobs
from tests import factories


def test_a_job_with_a_higher_priority_is_claimed_first(db):
    first, second = factories.pending_jobs(2)
    running, finished = factories.running_job(), factories.completed_job()

    done = prioritize(None, [second.id, running.id, finished.id], 5)

    assert (done.changed, done.skipped) == ([second.id, running.id], [finished.id])
    assert [run.job.pk for run in run_jobs()] == [second.id, first.id]
    entry = AuditEntry.objects.get()
    assert (entry.act, entry.details["priority"]) == ("change priority", 5)


def test_a_job_in_an_old_epoch_moves_to_one_that_claims_scan_from_the_start(db):
    """Otherwise it would be below the floor at which claims of its epoch start."""
    job = factories.pending_job(epoch=0)
    running = factories.running_job(epoch=0)

    prioritize(None, [job.id, running.id], 5)

    epochs = dict(ActiveJob.objects.values_list("pk", "epoch"))
    assert epochs == {job.id: factories.newest_epoch(job.status), running.id: 0}


@pytest.mark.parametrize("priority", [40_000, "1", None, True])
def test_an_out_of_range_priority_is_rejected(db, priority):
    with pytest.raises(OperationError, match=r"priority .*32767"):
        prioritize(None, [1], priority)
