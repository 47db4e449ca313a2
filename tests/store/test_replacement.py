"""What a job inherits from the jobs that it supersedes."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.store.gates import batches
from django_pgjobs.store.job_rows import KeyPolicy
from django_pgjobs.store.keys import replacement
from tests.factories import cancelled_job, completed_job, pending_job, running_job
from tests.store import rows
from tests.store.rows import FUTURE, OTHER, PAST, blocked_job, ids, new_job, select

pytestmark = pytest.mark.django_db


def superseded_and_successor(key="k", **fields):
    job = blocked_job("key superseded", meta={"former_key": key}, **fields)
    return job, pending_job(idempotency_key=key)


def test_a_successor_inherits_the_latest_conditions_that_are_not_yet_met():
    job = pending_job()
    rows.add_dependency(OTHER, 1, "success")
    rows.add_dependency(OTHER + 1, 1, "end")
    rows.add_dependency(OTHER, 2)
    rows.add_dependency(OTHER, 3, status="completed")
    rows.add_dependency(OTHER + 2, 4)
    old = [OTHER, OTHER + 1]

    assert sorted(replacement.list_parent_ids(connection, old)) == [1, 2, 3]
    assert replacement.inherit_parents(connection, job.id, old, [1, 2, 3, 4]) == ["job 2"]

    inherited = select("parent_id, wants", "job_dependencies", f"job_id = {job.id}")
    assert inherited == [(1, "end"), (2, "success")]


def test_only_the_dependents_of_the_superseded_job_are_handed_over():
    job, successor = superseded_and_successor(batch_id=rows.add_batch())
    dependent, hook, bystander = OTHER, OTHER + 1, OTHER + 2
    rows.add_dependency(dependent, job.id)
    rows.add_dependency(dependent, 0, "end")
    rows.add_dependency(hook, job.id, "failure", status="dead")
    rows.add_dependency(bystander, 0)
    rows.add_dependency(bystander, successor.id, "end")
    rows.add_outcome(-job.id, OTHER, "dead")

    replacement.hand_over_dependents(connection, [job.id])

    assert select("job_id, parent_id, wants, status", "job_dependencies") == [
        (dependent, 0, "end", None),
        (dependent, successor.id, "success", None),
        (hook, job.id, "failure", "dead"),
        (bystander, 0, "success", None),
        (bystander, successor.id, "end", None),
    ]


def test_a_successor_joins_only_the_batches_of_the_job_that_it_supersedes():
    first, second, unrelated = (rows.add_batch() for _ in range(3))
    successors = [superseded_and_successor(str(one), batch_id=one)[1] for one in (first, second)]
    batches.keep_outsiders(connection, unrelated, [OTHER])
    rows.add_outcome(first, OTHER)

    replacement.hand_over_dependents(connection, None)

    found = batches.read_outsiders(connection, [first, second, unrelated])
    assert {batch.batch_id: batch.job_ids for batch in found} == {
        first: [successors[0].id],
        second: [successors[1].id],
        unrelated: [OTHER],
    }


def test_a_job_follows_another_only_through_unfinished_jobs():
    parent, finished = pending_job(), cancelled_job()
    rows.add_dependency(finished.id, parent.id)
    jobs = [rows.dependent_of(parent), rows.dependent_of(finished)]

    assert replacement.find_followers(connection, ids(jobs), [parent.id]) == [jobs[0].id]


def test_a_job_that_was_cancelled_while_it_waited_has_not_started():
    jobs = [completed_job(), cancelled_job()]

    assert replacement.find_started(connection, ids(jobs)) == [jobs[0].id]


def test_a_successor_that_has_left_the_history_is_not_found():
    successor = completed_job()
    jobs = [cancelled_job(end_reason="superseded", cause_id=one) for one in (successor.id, OTHER)]

    found = replacement.find_successors(connection, {job.id: job.completed_at for job in jobs})

    assert found == {jobs[0].id: successor.id}


def test_a_successor_never_waits_for_itself():
    job, successor = superseded_and_successor()
    rows.add_dependency(successor.id, job.id, "end")

    replacement.hand_over_dependents(connection, [job.id])

    assert select("parent_id", "job_dependencies") == [job.id]


def test_a_pending_job_is_handed_over_only_if_it_has_started_and_is_superseded():
    started, superseded = {"started_at": rows.PAST}, {"meta": {"former_key": "k"}}
    jobs = ids(pending_job(**fields) for fields in (started | superseded, started, superseded))

    assert ids(replacement.hand_over_dependents(connection, jobs)) == jobs[:1]


def test_a_successor_inherits_batches_and_the_saved_outcomes_that_may_stop_it():
    job = pending_job()
    rows.add_dependency(OTHER, 1, "failure", status="completed")
    rows.add_dependency(OTHER, 2, status="dead", fingerprint="f", is_batch=True)

    assert replacement.inherit_parents(connection, job.id, [OTHER], [1, 2]) == ["batch 2"]
    inherited = select("parent_id, status, fingerprint", "job_dependencies", f"job_id = {job.id}")
    assert inherited == [(1, "completed", None), (2, "dead", "f")]


def test_a_dependent_gets_the_saved_outcome_of_the_successor():
    job, successor = superseded_and_successor()
    rows.add_dependency(OTHER, job.id)
    rows.add_outcome(-job.id, successor.id, fingerprint="f", result="7")

    replacement.hand_over_dependents(connection, [job.id])

    assert select("status, fingerprint, result::text", "job_dependencies") == [
        ("completed", "f", "7")
    ]


def test_a_batch_keeps_its_other_outsiders():
    batch, (job, successor) = rows.add_batch(), superseded_and_successor()
    batches.keep_outsiders(connection, batch, [job.id, OTHER])

    replacement.hand_over_dependents(connection, [job.id])

    (found,) = batches.read_outsiders(connection, [batch])
    assert sorted(found.job_ids) == [successor.id, OTHER]


def test_the_parent_that_cancelled_a_job_is_not_its_successor():
    job = cancelled_job(end_reason="parent_failed", cause_id=cancelled_job().id)

    assert replacement.find_successors(connection, {job.id: job.completed_at}) == {}


def test_a_superseded_job_is_blocked_unless_it_is_running_or_has_expired():
    running = running_job(idempotency_key="a").id
    started = pending_job(idempotency_key="b", started_at=PAST, meta={"tags": ["t"]}).id
    expired = pending_job(idempotency_key="c", expires_at=PAST).id

    replacement.supersede_jobs(connection, [running, started, expired])

    assert select("meta ->> 'former_key', status, meta ? 'tags'", "jobs_active") == [
        ("a", "running", False),
        ("b", "blocked", True),
        ("c", "pending", False),
    ]
    assert select("job_id", "job_places") == [running, started]


def test_a_running_job_is_marked_as_superseded_and_keeps_its_meta():
    job = running_job(idempotency_key="k", meta={"tags": ["t"]})

    replacement.mark_superseded(connection, [job.id])

    job.refresh_from_db()
    assert job.meta == {"tags": ["t"], "former_key": "k"}


def test_only_the_first_start_of_a_debounced_job_ignores_a_successor():
    meta = {"key_gate": "debounce 0/k"}
    jobs = ids(
        running_job(meta=meta, **fields)
        for fields in ({}, {"generation": 1}, {"started_at": PAST}, {})
    )
    rows.add_message(jobs[-1])
    rows.add_key(OTHER, idempotency_key=meta["key_gate"], taken_at=FUTURE)

    assert replacement.find_superseded(connection, jobs) == jobs[1:]


def test_new_arguments_unblock_a_job_and_name_the_gates_that_it_leaves():
    job = blocked_job("limit bank", held_cost=5, group_key="a", tenant_id=7, epoch=0)

    changed = replacement.replace_jobs(
        connection, {job.id: new_job(key_policy=KeyPolicy(), group_key="b")}
    )

    assert changed == [replacement.Replaced("default", ["limit bank", "group 7/a"])]
    job.refresh_from_db()
    assert (job.held_cost, job.epoch) == (None, pending_job().epoch)


def test_a_postponed_job_keeps_waiting_for_its_parent_and_can_join_a_group():
    job = blocked_job("job 1")
    change = new_job(key_policy=KeyPolicy(sets_time=True), scheduled_at=FUTURE, group_key="g")

    replacement.replace_jobs(connection, {job.id: change})

    assert select("status, held_by, scheduled_at", "jobs_active") == [("blocked", "job 1", FUTURE)]
    assert select("gate", "job_places") == ["group 0/g"]


def test_only_a_postponed_job_gives_up_the_turn_of_its_group():
    changes = {}
    for group, place, at in (("a", -1, FUTURE), ("b", -2, PAST), ("c", 4, FUTURE)):
        job = pending_job(group_key=group)
        rows.add_position(f"group 0/{group}", job.id, place)
        changes[job.id] = new_job(key_policy=KeyPolicy(sets_time=True), scheduled_at=at)
    rows.add_position("group 0/c", OTHER, -3)

    replacement.replace_jobs(connection, changes)

    assert select("place", "job_places") == [-3, -2, 1, 4]
