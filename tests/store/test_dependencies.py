"""The statements of dependencies: which jobs a parent's outcome or redrive affects."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.store import finish
from django_pgjobs.store.gates import batches, chains, dependencies, hooks
from tests import factories
from tests.factories import cancelled_job, completed_job, pending_job, running_job
from tests.store import rows
from tests.store.rows import OTHER, PAST, blocked_job, ids, select

pytestmark = pytest.mark.django_db

NOT_MET = "django_pgjobs.exceptions.DependencyNotMet"


def test_a_dependent_waits_for_a_second_batch_that_is_unfinished():
    unfinished, finished = rows.add_batch(), rows.add_batch()
    running_job(batch_id=unfinished)
    completed_job(batch_id=finished)
    job = blocked_job(f"batch {finished}")
    for batch in (unfinished, finished):
        rows.add_dependency(job.id, batch, is_batch=True)

    dependencies.resolve_dependents(connection, [job.held_by])

    job.refresh_from_db()
    assert job.held_by == f"batch {unfinished}"


def test_a_finished_job_resumes_only_its_own_waiters():
    parent = completed_job()
    waiter, other = factories.pending_jobs(2, status="retryable", claims=1)
    rows.add_step(waiter.id, kind="job", awaited_id=parent.id, is_watched=True)
    rows.add_step(other.id, kind="job", awaited_id=running_job().id, is_watched=True)

    assert ids(dependencies.resolve_dependents(connection, [f"job {parent.id}"])) == [waiter.id]


@pytest.mark.parametrize("create", [pending_job, completed_job])
def test_a_job_is_not_taken_for_a_batch(create):
    parent = create()
    wanted = (pending_job().id, dependencies.Dependency(parent.id, is_batch=True, wants="end"))

    (added,) = dependencies.add_dependencies(connection, [wanted])

    assert added.missing_id == parent.id


def test_descendants_are_the_blocked_jobs_that_need_a_success():
    failed, unrelated = cancelled_job(), pending_job()
    child = rows.dependent_of(failed)
    grandchild = rows.dependent_of(child)
    rows.add_dependency(grandchild.id, failed.id, "end")
    rows.dependent_of(failed, "failure")
    rows.dependent_of(unrelated)
    rows.add_dependency(running_job().id, failed.id)

    assert dependencies.lock_descendants(connection, [failed.id], limit=10) == [
        dependencies.Descendant(child.id, needs=[failed.id], awaits=[]),
        dependencies.Descendant(grandchild.id, needs=[child.id], awaits=[child.id]),
    ]


def test_a_redrive_blocks_only_its_own_fallbacks_that_have_not_started():
    parent, fallback, follower, unrelated = factories.pending_jobs(4)
    rows.add_dependency(fallback.id, parent.id, "failure")
    rows.add_dependency(running_job().id, parent.id, "failure")
    rows.add_dependency(follower.id, parent.id)
    rows.add_dependency(unrelated.id, OTHER, "failure")

    assert dependencies.hold_dependents(connection, [parent.id]) == [f"job {parent.id}"]

    assert select("id", "jobs_active", "status = 'blocked'") == [fallback.id]


def test_only_a_fallback_that_is_under_way_prevents_a_redrive():
    parent = cancelled_job()
    rows.add_dependency(pending_job().id, parent.id, "failure")
    rows.add_dependency(running_job().id, parent.id, "end")
    rows.add_dependency(running_job().id, parent.id, "failure", status="dead")
    assert dependencies.find_busy_fallbacks(connection, [parent.id]) == {}

    busy = running_job()
    rows.add_dependency(busy.id, parent.id, "failure")
    assert dependencies.find_busy_fallbacks(connection, [parent.id]) == {parent.id: busy.id}


def test_a_manual_cancellation_is_not_blamed_on_a_parent():
    parent, manual, unmet = cancelled_job(), cancelled_job(), cancelled_job(error_class=NOT_MET)
    for job in (manual, unmet):
        rows.add_dependency(job.id, parent.id)

    assert dependencies.find_unmet(connection, [manual.id, unmet.id]) == {unmet.id: parent.id}
    assert dependencies.find_contended(connection, [manual.id, unmet.id]) == {unmet.id: False}


def test_a_gate_is_unsettled_only_if_no_worker_will_unblock_its_jobs():
    batch = rows.add_batch()
    gates = [
        f"job {completed_job().id}",
        f"job {running_job(batch_id=batch).id}",
        f"batch {batch}",
    ]
    for gate in gates:
        blocked_job(gate)

    assert dependencies.find_unsettled(connection, [*gates, f"job {OTHER}"]) == gates[:1]


def test_a_failure_affects_only_the_jobs_that_still_wait():
    parent = running_job()
    waiting = rows.dependent_of(parent)
    rows.add_dependency(running_job().id, parent.id)
    rows.add_step(pending_job().id, kind="job", awaited_id=parent.id, finished_at=PAST)
    superseded = running_job(meta={"former_key": "k"})
    rows.dependent_of(superseded)

    affected = chains.list_affected(connection, [parent.id, superseded.id], limit=10)

    assert affected == [(waiting.id, True)]
    assert finish.lock_followers(connection, parent.id) == [waiting.id]


def test_a_chain_has_only_the_jobs_that_are_linked_to_it():
    for job_id in (2, 3, 9):
        rows.add_dependency(job_id, job_id - 1)

    chain = chains.list_chain(connection, 2, limit=10)

    assert sorted((link.job_id, link.parent_id) for link in chain) == [(2, 1), (3, 2)]


def test_hooks_are_told_from_other_dependents():
    rows.add_dependency(11, 1, "failure", status="dead")
    rows.add_dependency(12, 2, "failure", status="dead")
    rows.add_dependency(13, 1, "failure")
    rows.add_dependency(14, 1, status="dead")

    assert hooks.find_hook_jobs(connection, [1]) == {11: 1}


def test_the_saved_failures_of_another_batch_do_not_count():
    batch = rows.add_batch()
    rows.add_outcome(rows.add_batch(), OTHER, "dead")
    rows.add_outcome(batch, OTHER + 1)
    batches.keep_outsiders(connection, batch, [completed_job().id])
    job = blocked_job(f"batch {batch}")
    rows.add_dependency(job.id, batch, is_batch=True)

    dependencies.resolve_dependents(connection, [job.held_by])

    assert rows.pending_ids() == [job.id]
    assert ids(dependencies.read_parents(connection, job.id)) == [OTHER + 1]
    assert batches.count_batch(connection, batch) == dependencies.BatchProgress(0, 2, 0, 0)


def test_only_its_own_members_decide_whether_a_batch_has_ended():
    ended, empty = rows.add_batch(), rows.add_batch()
    rows.add_outcome(ended, OTHER)

    joined = [
        batches.join_batch(connection, batch, [pending_job().id]) for batch in (empty, ended)
    ]

    assert [member.problem for (member,) in joined] == [None, "ended"]


def test_a_job_is_not_judged_until_all_its_parents_have_finished():
    running = running_job()
    job = rows.dependent_of(completed_job())
    rows.add_dependency(job.id, running.id)

    (resolved,) = dependencies.resolve_dependents(connection, [job.held_by])

    assert (resolved.gate, resolved.reason) == (f"job {running.id}", None)


def test_an_unmet_condition_names_the_parent_that_had_to_succeed():
    may_fail, required, job = cancelled_job(), cancelled_job(), cancelled_job(error_class=NOT_MET)
    rows.add_dependency(job.id, may_fail.id, "failure")
    rows.add_dependency(job.id, required.id)

    assert dependencies.find_unmet(connection, [job.id]) == {job.id: required.id}


def test_a_parent_that_does_not_exist_is_reported():
    wanted = (pending_job().id, dependencies.Dependency(0, is_batch=False, wants="end"))

    assert [one.missing_id for one in dependencies.add_dependencies(connection, [wanted])] == [0]


def test_a_batch_counts_a_purged_member_without_an_outcome_as_cancelled():
    batch = factories.JobBatchFactory(purged=2).id
    rows.add_outcome(batch, 1, fingerprint="unneeded")
    rows.add_outcome(batch, 2, "dead")

    counts = batches.count_batch(connection, batch)

    assert (counts.completed, counts.dead, counts.cancelled, counts.unneeded) == (1, 1, 1, 0)
