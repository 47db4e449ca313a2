"""What a job inherits from the jobs that it supersedes."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.store import replacement
from django_pgjobs.store.gates import batches
from tests.factories import cancelled_job, completed_job, pending_job
from tests.store import rows
from tests.store.rows import OTHER, blocked_job, ids, select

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
