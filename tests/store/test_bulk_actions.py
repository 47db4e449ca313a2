"""The jobs that the statements of bulk actions find, count and leave alone."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.states import SETTLE
from django_pgjobs.store.gates import hooks
from django_pgjobs.store.operations import administer, erasure, redrives
from django_pgjobs.store.run import hung_jobs
from tests import factories
from tests.factories import cancelled_job, completed_job, dead_job, pending_job, running_job
from tests.store import rows
from tests.store.rows import FUTURE, NAME, OTHER, PAST, ids, select

pytestmark = pytest.mark.django_db


def find(**wanted):
    anything = dict.fromkeys(administer.FilterParams.__annotations__)
    page = {"after_id": 0, "until_id": 2**62, "limit": 10}
    return administer.find_unfinished_jobs(connection, **page, **anything | wanted)


def test_a_filter_on_a_batch_finds_only_its_members():
    jobs = [pending_job(batch_id=batch) for batch in (OTHER, OTHER + 1, None)]

    assert find(batch_id=OTHER).ids == [jobs[0].id]


def test_the_hook_of_a_celery_task_is_found_only_by_name_or_queue():
    job = pending_job(job_name=SETTLE)

    assert find().ids == []
    assert find(stored_names=[SETTLE]).ids == find(queue="default").ids == [job.id]


def test_found_jobs_are_in_order_and_the_running_ones_are_counted():
    jobs = ids([running_job(), pending_job()])

    for found in (find(), administer.find_chosen_jobs(connection, jobs, tenants=None)):
        assert (found.ids, found.running) == (jobs, 1)


def test_a_running_job_is_not_moved_renamed_or_rescheduled():
    job = running_job()
    renamed = administer.RenamedJob(job.id, 0, "{}", None, None)

    administer.move_jobs(connection, [job.id], "other")
    administer.rename_jobs(connection, [renamed], name="other", version=1, runs_once=False)

    assert select("queue_name, job_name", "jobs_active") == [("default", NAME)]
    assert administer.reschedule_jobs(connection, [job.id], at=FUTURE, delay=None) == []


def test_a_job_is_rescheduled_unless_it_is_suspended_at_a_wait():
    suspended, snoozed = factories.pending_jobs(2, status="retryable", claims=1)
    rows.add_step(suspended.id)
    rows.add_step(snoozed.id, finished_at=PAST)

    found = administer.reschedule_jobs(connection, [suspended.id, snoozed.id], at=PAST, delay=None)

    assert ids(found) == [snoozed.id]


def test_a_completed_job_is_no_candidate_for_a_redrive():
    jobs = [cancelled_job(), completed_job()]

    assert ids(redrives.check_redrives(connection, ids(jobs), "{}")) == [jobs[0].id]


def test_redriven_jobs_are_counted_by_outcome():
    jobs = [completed_job(), dead_job(attempt=1), factories.failed_job(), running_job()]

    ends = redrives.count_redrive_outcomes(connection, ids(jobs), since=PAST)

    assert ends == redrives.OutcomeCounts(
        completed=1, dead=1, cancelled=0, retrying=1, snoozed=0, untried=1
    )


def test_only_a_running_job_is_inspected():
    assert hung_jobs.request_inspection(connection, pending_job().id, duration=rows.HOUR) is None


def test_a_rename_conflicts_only_with_a_key_of_the_new_name():
    pending_job(job_name="new", idempotency_key="a")
    jobs = [pending_job(idempotency_key=key) for key in "ab"]
    renamed = [administer.RenamedJob(job.id, 0, "{}", None, job.idempotency_key) for job in jobs]

    taken = redrives.find_taken_keys(connection, renamed, name="new", aliases="{}")

    assert taken == {jobs[0].id: False}


def test_only_celery_tasks_get_the_hook_of_celery_tasks():
    declared = [
        hooks.DeclaredHook(job_name=name, hook_name=hook)
        for name, hook in [("a", "own"), ("b", SETTLE)]
    ]
    hooks.declare_hooks(connection, declared)
    jobs = [pending_job(job_name="c", meta={"celery": "id"}), pending_job()]

    hooks.declare_task_hooks(connection, ids(jobs))

    assert select("job_name", "job_hooks", f"hook_name = '{SETTLE}'") == ["b", "c"]


def test_a_rename_does_not_conflict_with_the_jobs_own_key():
    job = pending_job(idempotency_key="k")
    renamed = administer.RenamedJob(job.id, 0, "{}", None, "k")

    assert redrives.find_taken_keys(connection, [renamed], name=NAME, aliases="{}") == {}


def test_a_page_of_files_has_the_lowest_ids_of_both_tables():
    jobs = [
        create(payload={"value": {"$file": [name, 1, ""]}})
        for create, name in zip([completed_job, pending_job] * 2, "abcd", strict=True)
    ]

    first = erasure.list_payload_files(connection, after_id=0, limit=3)
    second = erasure.list_payload_files(connection, after_id=jobs[2].id, limit=3)

    assert (first.names, first.last_id) == (["a", "b", "c"], jobs[2].id)
    assert (second.names, second.last_id) == (["d"], None)
