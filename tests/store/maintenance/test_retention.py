"""What is deleted with old jobs and batches, and which of their outcomes are saved."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.store.gates import batches, dependencies
from django_pgjobs.store.gates.batches import prune_batches
from django_pgjobs.store.maintenance import upkeep
from django_pgjobs.store.operations import erasure
from django_pgjobs.store.run import cursors
from tests import factories
from tests.factories import cancelled_job, completed_job, dead_job, pending_job
from tests.store import rows
from tests.store.rows import HOUR, NAME, OTHER, PAST, ids, select

pytestmark = pytest.mark.django_db

PARTITION = {"starts_at": PAST, "ends_at": PAST + HOUR}


def old_batch():
    rows.insert("job_batches", created_at=PAST)
    return select("id", "job_batches")[-1]


def test_a_batch_that_nothing_waits_for_keeps_only_the_failures_of_a_dropped_partition():
    batch = old_batch()
    failed = cancelled_job(batch_id=batch, completed_at=PAST)
    completed_job(batch_id=batch, completed_at=PAST)
    cancelled_job(batch_id=batch)
    rows.add_dependency(OTHER + 1, OTHER)

    batches.keep_members(connection, **PARTITION)

    assert select("job_id, status", "pgjobs_batch_outcomes") == [(failed.id, "cancelled")]


def test_a_dependent_saves_only_the_outcomes_that_a_dropped_partition_decides():
    batch = old_batch()
    old, recent = completed_job(batch_id=batch, completed_at=PAST), cancelled_job(batch_id=batch)
    rows.add_dependency(OTHER, batch, is_batch=True)
    rows.add_dependency(OTHER, old.id)
    rows.add_dependency(OTHER, recent.id)
    rows.add_dependency(OTHER + 1, old.id, "failure", status="dead")

    dependencies.keep_parents(connection, **PARTITION)

    saved = select("job_id, parent_id, status", "job_dependencies", "status IS NOT NULL")
    assert saved == [(OTHER, old.id, "completed"), (OTHER + 1, old.id, "dead")]


def test_only_old_batches_that_nothing_refers_to_are_pruned():
    unused, parent, awaited, recent = old_batch(), old_batch(), old_batch(), rows.add_batch()
    rows.add_dependency(completed_job().id, parent, is_batch=True)
    rows.add_step(OTHER, kind="batch", awaited_id=awaited)
    rows.add_outcome(unused, OTHER)
    rows.add_outcome(recent, OTHER)

    batches.prune_batches(connection, retention=HOUR, limit=10)

    assert select("id", "job_batches") == [parent, awaited, recent]
    assert select("batch_id", "pgjobs_batch_outcomes") == [recent]


def test_a_job_is_kept_while_it_is_recent_or_has_an_unfinished_dependent():
    old, needed = completed_job(completed_at=PAST), completed_job(completed_at=PAST)
    rows.add_dependency(completed_job().id, old.id)
    rows.dependent_of(needed)
    completed_job()

    assert upkeep.lock_old_history_of_job(connection, NAME, retention=HOUR, limit=10) == [old.id]


def test_a_purge_counts_each_failure_in_its_own_batch():
    first, second = rows.add_batch(), rows.add_batch()
    jobs = [
        cancelled_job(batch_id=first),
        completed_job(batch_id=first),
        pending_job(batch_id=second),
    ]

    erasure.purge_jobs(connection, ids(jobs))

    assert select("id, purged", "job_batches") == [(first, 1), (second, 1)]


def test_a_purge_leaves_a_hook_the_outcome_that_enqueued_it():
    job = completed_job(generation=1)
    rows.dependent_of(job, "failure", status="dead")

    erasure.purge_jobs(connection, [job.id])

    assert select("status", "job_dependencies") == ["dead"]


@pytest.mark.parametrize("create", [pending_job, completed_job, cancelled_job, dead_job])
def test_a_cursor_is_kept_while_its_job_can_run_again(create):
    rows.insert("job_cursors", job_id=create().id, fence_token=1, cursor="7")

    assert cursors.prune_cursors(connection, limit=10) == (create is completed_job)


def test_a_batch_that_is_still_needed_keeps_its_successes():
    unfinished, parent, awaited = old_batch(), old_batch(), old_batch()
    pending_job(batch_id=unfinished)
    rows.add_dependency(completed_job().id, parent, is_batch=True)
    rows.add_step(OTHER, kind="batch", awaited_id=awaited)
    for batch, result in [(unfinished, 7), (parent, None), (awaited, 7)]:
        completed_job(batch_id=batch, completed_at=PAST, result=result, fingerprint="unneeded")

    batches.keep_members(connection, **PARTITION)

    saved = select("batch_id, result::text", "pgjobs_batch_outcomes", "fingerprint = 'unneeded'")
    assert saved == [(unfinished, None), (parent, "null"), (awaited, "7")]


def test_only_the_dependencies_of_the_jobs_in_a_partition_are_dropped_with_it():
    before, inside, after = (completed_job(completed_at=PAST + n * HOUR) for n in (-1, 0, 1))
    for job in (before, inside, after):
        rows.add_dependency(job.id, OTHER)

    dependencies.delete_dependencies(connection, **PARTITION)
    assert select("job_id", "job_dependencies") == [before.id, after.id]

    dependencies.delete_dependencies(connection, starts_at=None, ends_at=PAST)
    assert select("job_id", "job_dependencies") == [after.id]


def test_a_retention_period_spares_other_jobs_and_the_members_of_an_awaited_batch():
    for name in ("a", "z"):
        completed_job(completed_at=PAST, job_name=name)
    member = completed_job(completed_at=PAST, batch_id=old_batch())
    rows.add_dependency(pending_job().id, member.batch_id, is_batch=True)

    assert upkeep.lock_old_history_of_job(connection, NAME, retention=HOUR, limit=10) == []


def test_an_old_batch_is_kept_while_it_has_an_unfinished_job(connection):
    unfinished, _ = factories.JobBatchFactory.create_batch(2, created_at=rows.PAST)
    factories.pending_job(batch_id=unfinished.id)

    prune_batches(connection, retention=rows.HOUR, limit=10)

    assert rows.select("id", "job_batches") == [unfinished.id]
