"""The boundaries of the rules that several statements share."""

from __future__ import annotations

import json

import pytest
from django.db import connection

from django_pgjobs.schema.job_data import ERASED_RESULT
from django_pgjobs.states import SETTLE
from django_pgjobs.store.sql.expansion import expand
from tests import factories
from tests.factories import completed_job, pending_job, running_job
from tests.store import rows
from tests.store.rows import FUTURE, HOUR, OTHER, PAST, blocked_job, ids, select

pytestmark = pytest.mark.django_db


def matching(rule, **params):
    """Return the ids of the unfinished jobs for which a rule holds."""
    with connection.cursor() as cursor:
        cursor.execute(expand(f"SELECT id FROM jobs_active job WHERE {rule} ORDER BY id"), params)
        return [job_id for (job_id,) in cursor.fetchall()]


def test_each_part_of_a_filter_excludes_jobs():
    fields = {"created_at": PAST, "batch_id": OTHER}
    job = pending_job(**fields)
    for name, value in [
        ("job_name", "other"),
        ("queue_name", "mail"),
        ("tenant_id", 7),
        ("batch_id", None),
        ("status", "scheduled"),
        ("created_at", PAST - HOUR),
        ("created_at", FUTURE),
    ]:
        pending_job(**fields | {name: value})
    wanted = {
        "stored_names": [job.job_name],
        "queue": "default",
        "tenants": [0],
        "batch_id": OTHER,
    }
    wanted |= {"status": "pending", "since": PAST, "until": FUTURE}

    assert matching("@matches_unfinished_filter(job)", **wanted) == [job.id]


def test_a_filter_finds_the_hook_of_a_celery_task_only_by_name_or_queue():
    job = pending_job(job_name=SETTLE)
    empty = dict.fromkeys(
        ["stored_names", "queue", "tenants", "batch_id", "status", "since", "until"]
    )

    assert matching("@matches_unfinished_filter(job)", **empty) == []
    for wanted in ({"stored_names": [SETTLE]}, {"queue": "default"}):
        assert matching("@matches_unfinished_filter(job)", **empty | wanted) == [job.id]


def test_a_start_a_checkpoint_or_a_message_fixes_the_arguments():
    jobs = [pending_job(started_at=PAST), *factories.pending_jobs(3)]
    rows.insert("job_cursors", job_id=jobs[1].id, fence_token=1)
    rows.add_message(jobs[2].id)

    assert matching("@has_started(job)") == ids(jobs[:3])


def test_a_superseded_job_hands_over_only_after_an_attempt():
    meta = {"former_key": "k"}
    jobs = [blocked_job("key superseded"), pending_job(meta=meta, started_at=PAST)]
    running_job(meta=meta)
    pending_job(meta=meta)
    pending_job(started_at=PAST)

    assert matching("@needs_handover(job)") == ids(jobs)


def test_the_mark_of_an_expiring_retry_ends_with_the_next_claim():
    fields = {"started_at": PAST, "expires_at": FUTURE, "meta": {"expiring_claim": 1}}
    marked, _ = (pending_job(claims=claims, **fields) for claims in (1, 2))

    assert matching("@is_too_late(job, %(time)s)", time=PAST) == []
    assert matching("@is_too_late(job, %(time)s)", time=FUTURE) == [marked.id]


def test_a_job_is_suspended_only_at_an_unfinished_wait_of_its_latest_claim():
    jobs = [*factories.pending_jobs(3, status="retryable", claims=1), pending_job(claims=1)]
    for job, values in zip(jobs, [{}, {"claim": 0}, {"finished_at": PAST}, {}], strict=True):
        rows.add_step(job.id, **values)

    assert matching("@is_waiting(job)") == [jobs[0].id]


def test_a_revocation_holds_for_its_lifetime_unless_a_redrive_came_later():
    rows.insert("pgjobs_celery_revocations", key="task", revoked_at=factories.server_now() - HOUR)
    revoked = [running_job(), running_job(generation=1, started_at=PAST)]
    running_job(generation=1)
    rule = "(SELECT is_revoked FROM (SELECT @task_state(job, %(keys)s, %(lifetime)s)) AS task)"

    assert matching(rule, keys=["stamp", "task"], lifetime=2 * HOUR) == ids(revoked)
    assert matching(rule, keys=["stamp"], lifetime=2 * HOUR) == []
    assert matching(rule, keys=["task"], lifetime=HOUR / 2) == []


def test_a_members_result_is_lost_only_if_it_was_erased_or_not_saved():
    erased = completed_job(batch_id=OTHER, payload={"$erased": True})
    completed_job(batch_id=OTHER)
    rows.add_outcome(OTHER, OTHER + 1)
    rows.add_outcome(OTHER, OTHER + 2, result=json.dumps(ERASED_RESULT))
    rows.add_outcome(OTHER, OTHER + 3, result="null")
    rows.add_outcome(OTHER, OTHER + 4, "dead")

    lost = select("id", expand(f"(@member_outcomes({OTHER})) AS outcome"), "is_lost")

    assert lost == [erased.id, OTHER + 1, OTHER + 2]
