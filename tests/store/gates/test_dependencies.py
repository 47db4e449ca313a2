"""The statements of dependencies: which jobs a parent's outcome or redrive affects."""

from __future__ import annotations

from itertools import pairwise

import psycopg
import pytest
from django.db import connection, transaction

from django_pgjobs.store.finish import finishing
from django_pgjobs.store.gates import batches, chains, dependencies, hooks
from tests import factories
from tests.factories import cancelled_job, completed_job, pending_job, running_job
from tests.store import rows
from tests.store.rows import OTHER, PAST, blocked_job, ids, select

pytestmark = pytest.mark.django_db

NOT_MET = "django_pgjobs.exceptions.DependencyNotMet"


def blocks_fetched():
    ours = "relnamespace = current_schema()::regnamespace"
    return select("sum(pg_stat_get_xact_blocks_fetched(oid))", "pg_class", ours)[0]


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
    assert finishing.lock_followers(connection, parent.id) == [waiting.id]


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
    assert select("gate", "pgjobs_gate_changes") == [resolved.gate]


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


def test_a_job_can_wait_neither_for_itself_nor_for_a_later_job():
    jobs = ids(factories.pending_jobs(2))
    wanted = [(jobs[0], dependencies.Dependency(one, is_batch=False, wants="end")) for one in jobs]

    assert {one.missing_id for one in dependencies.add_dependencies(connection, wanted)} == {*jobs}


def test_a_job_that_is_redriven_for_later_waits_for_its_parent_and_then_its_time():
    parent, job = completed_job(), factories.scheduled_job()
    rows.add_dependency(job.id, parent.id)

    gates = dependencies.hold_jobs(connection, [job.id])
    (resolved,) = dependencies.resolve_dependents(connection, gates)

    assert (gates, resolved.queue_name) == ([f"job {parent.id}"], None)
    assert select("status", "jobs_active") == ["scheduled"]


def test_a_redriven_member_takes_back_its_batchs_callback_but_not_its_hook():
    batch = rows.add_batch()
    member, hook = pending_job(batch_id=batch), pending_job()
    callback = blocked_job("limit bank", group_key="g", is_probe=True, started_at=PAST)
    rows.add_dependency(callback.id, batch, "end", is_batch=True, status="dead")
    rows.add_dependency(hook.id, member.id, "failure", status="dead")

    gates = dependencies.hold_dependents(connection, [member.id])

    assert sorted(gates) == [f"batch {batch}", "group 0/g", "limit bank"]
    assert select("id, is_probe", "jobs_active", "status = 'blocked'") == [(callback.id, False)]


def test_only_a_fallback_itself_may_redrive_a_member_after_a_checkpoint():
    member, fallback = cancelled_job(batch_id=rows.add_batch()), pending_job(started_at=PAST)
    rows.add_dependency(fallback.id, member.batch_id, "failure", is_batch=True)
    assert dependencies.lock_fallbacks(connection, [member.id], caller=None) == set()

    rows.insert("job_cursors", job_id=fallback.id, fence_token=1)

    assert dependencies.lock_fallbacks(connection, [member.id], caller=None) == {member.id}
    assert dependencies.lock_fallbacks(connection, [member.id], caller=fallback.id) == set()


def test_a_member_stays_in_its_batch_when_it_gets_a_dependent():
    jobs = member, single = pending_job(batch_id=rows.add_batch()), pending_job()

    assert dependencies.watch_jobs(connection, ids(jobs)) == []
    assert select("batch_id", "jobs_active") == [member.batch_id, single.id]


def test_a_descendant_still_awaits_its_batch():
    failed, batch = cancelled_job(), rows.add_batch()
    rows.add_dependency(rows.dependent_of(failed).id, batch, "end", is_batch=True)

    (found,) = dependencies.lock_descendants(connection, [failed.id], limit=10)

    assert found.awaits == [batch]


def test_cancelled_dependents_are_found_through_a_batch_unless_its_member_is_left_out():
    parent, batch = pending_job(), rows.add_batch()
    member, callback = (cancelled_job(error_class=NOT_MET, batch_id=one) for one in (batch, None))
    rows.add_dependency(member.id, parent.id)
    rows.add_dependency(callback.id, batch, is_batch=True)

    assert dependencies.find_dependents(connection, [parent.id], limit=9) == ids(
        [member, callback]
    )
    assert (
        dependencies.find_dependents(connection, [parent.id], limit=9, without=[member.id]) == []
    )


@pytest.mark.slow
@pytest.mark.usefixtures("tables")
@pytest.mark.django_db(transaction=True)
def test_following_a_chain_is_linear_even_if_the_statistics_say_there_are_no_edges(conninfo):
    def blocks_to_follow(length):
        chain = [pending_job(), *(cancelled_job(error_class=NOT_MET) for _ in range(length))]
        with transaction.atomic(), psycopg.connect(conninfo, autocommit=True) as other:
            for parent, child in pairwise(chain):
                rows.add_dependency(child.id, parent.id)
            # As autovacuum may, while the chain is being enqueued.
            other.execute("ANALYZE job_dependencies")
            before = blocks_fetched()
            found = dependencies.find_dependents(connection, [chain[0].id], limit=999)
            blocks = blocks_fetched() - before
            transaction.set_rollback(True)
        assert len(found) == length
        return blocks

    short = blocks_to_follow(20)

    assert blocks_to_follow(200) < 25 * short


def test_a_condition_is_not_unmet_while_a_batch_is_unfinished():
    failed, member = cancelled_job(), pending_job(batch_id=rows.add_batch())
    job = cancelled_job()
    rows.add_dependency(job.id, failed.id)
    assert dependencies.find_unmet(connection, [job.id], manual=True) == {job.id: failed.id}

    rows.add_dependency(job.id, member.batch_id, is_batch=True)
    assert dependencies.find_unmet(connection, [job.id], manual=True) == {}


def test_one_failure_runs_a_fallback_once_no_redrive_can_undo_it():
    job = rows.dependent_of(cancelled_job(), "failure")
    rows.add_dependency(job.id, completed_job().id, "failure")

    (held,) = dependencies.resolve_dependents(connection, [job.held_by])
    assert (held.needs_lock, held.reason, rows.pending_ids()) == (True, None, [])

    dependencies.resolve_dependents(connection, [job.held_by], is_locked=True)
    assert rows.pending_ids() == [job.id]


def test_a_purged_failure_in_a_batch_outweighs_an_unneeded_parent():
    job = rows.dependent_of(cancelled_job(fingerprint="unneeded"))
    factories.JobBatchFactory(id=OTHER, purged=1)
    rows.add_dependency(job.id, OTHER, is_batch=True)

    (held,) = dependencies.resolve_dependents(connection, [job.held_by])

    assert (held.cause_id, held.is_unneeded) == (OTHER, False)


def test_a_wait_for_a_batch_is_unsettled_while_a_job_outside_is_unfinished():
    batch, waiter = rows.add_batch(), pending_job(status="retryable", claims=1)
    batches.keep_outsiders(connection, batch, [pending_job().id])
    rows.add_step(waiter.id, kind="batch", awaited_id=batch, is_watched=True)
    gates = [f"batch {batch}"]

    assert dependencies.resolve_dependents(connection, gates) == []
    assert dependencies.find_unsettled(connection, gates) == gates


def test_a_failure_spreads_through_a_batch_but_not_past_a_job_that_runs_anyway():
    member = pending_job(batch_id=rows.add_batch())
    callback, waiter = blocked_job(f"batch {member.batch_id}"), pending_job()
    rows.add_dependency(callback.id, member.batch_id, is_batch=True)
    rows.add_step(waiter.id, kind="job", awaited_id=member.id)
    rows.dependent_of(cleanup := rows.dependent_of(member, "end"))

    affected = chains.list_affected(connection, [member.id], limit=10)

    assert dict(affected) == {callback.id: True, waiter.id: False, cleanup.id: False}


def test_each_needed_parent_is_read_once_with_its_name_and_error():
    batch = rows.add_batch()
    parents = [cancelled_job(batch_id=one, error_message="No.") for one in (batch, batch, None)]
    cancelled_job(batch_id=batch, fingerprint="unneeded")
    rows.add_outcome(batch, OTHER + 1, "cancelled", fingerprint="unneeded")
    for parent_id in (batch, *ids(parents[1:])):
        rows.add_dependency(OTHER, parent_id, "end", is_batch=parent_id == batch)

    assert dependencies.read_parents(connection, OTHER) == [
        dependencies.EndedParent(job.id, job.job_name, "cancelled", None, "No.") for job in parents
    ]


def test_a_batch_counts_each_kind_of_member_and_the_jobs_outside():
    batch = rows.add_batch()
    pending_job(batch_id=batch)
    for status in ("completed", "dead", "cancelled"):
        completed_job(batch_id=batch, status=status)
    cancelled_job(batch_id=batch, fingerprint="unneeded")
    batches.keep_outsiders(
        connection, batch, ids([pending_job(), cancelled_job(fingerprint="unneeded")])
    )

    counts = batches.count_batch(connection, batch)

    assert (counts, counts.unneeded, counts.total) == (
        dependencies.BatchProgress(2, 1, 1, 3),
        2,
        7,
    )


def test_a_job_keeps_its_meta_when_it_joins_a_batch_that_is_partly_finished():
    batch, job = rows.add_batch(), pending_job(meta={"tags": ["a"]})
    for create in (completed_job, pending_job):
        create(batch_id=batch)

    assert batches.join_batch(connection, batch, [job.id]) == [batches.Membership(job.id, None)]

    job.refresh_from_db()
    assert job.meta == {"tags": ["a"], "batch": batch}


def test_a_redrive_takes_every_lock_that_a_cancellation_may_choose():
    dependencies.lock_cancellations(connection)

    own = "locktype = 'advisory' AND pid = pg_backend_pid() AND mode = 'ShareLock'"
    assert select("objid", "pg_locks", own) == list(range(16))


def test_a_transaction_with_an_old_snapshot_cancels_no_dependents(conninfo):
    with psycopg.connect(conninfo) as other:
        other.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")

        assert not dependencies.begin_cancellations(other)
