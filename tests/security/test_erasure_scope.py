"""An erasure leaves the records of other people and jobs alone."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.operations import Person, pause_job
from django_pgjobs.operations.access.system_actors import SystemActor
from django_pgjobs.operations.actions.erasure import erase, preview
from django_pgjobs.operations.bulk import ask
from django_pgjobs.operations.filters import UnfinishedFilter
from django_pgjobs.store.operations import erasure
from tests import factories
from tests.factories import (
    completed_job,
)
from tests.store import rows
from tests.store.rows import FUTURE, OTHER, PAST, select

pytestmark = pytest.mark.django_db


def test_only_the_copies_of_an_erased_jobs_result_are_erased():
    erased, other = completed_job(), completed_job()
    for job in (erased, other):
        rows.add_dependency(OTHER, job.id, result="1")
        rows.add_outcome(OTHER, job.id, result="1")
        rows.add_step(OTHER, str(job.id), "job", awaited_id=job.id, result="1")

    erasure.erase_jobs(connection, [erased.id])

    assert select("parent_id", "job_dependencies", "result = '1'") == [other.id]
    assert select("job_id", "pgjobs_batch_outcomes", "result = '1'") == [other.id]
    assert select("awaited_id", "pgjobs_steps", "result = '1'") == [other.id]


def test_a_result_of_none_is_not_marked_as_erased():
    job = completed_job()
    rows.add_dependency(OTHER, job.id, result="null")
    rows.add_outcome(OTHER, job.id, result="null")

    erasure.erase_jobs(connection, [job.id])

    for table in ("jobs_completed", "job_dependencies", "pgjobs_batch_outcomes"):
        assert select("result", table, "result <> 'null'") == []


def test_the_waits_for_a_jobs_batches_lose_its_result_unless_they_timed_out():
    job = completed_job(batch_id=rows.add_batch())
    batches = {
        "own": job.batch_id,
        "joined": factories.JobBatchFactory(id=OTHER + 1, outsiders=[job.id]).id,
        "other": factories.JobBatchFactory(id=OTHER + 2, outsiders=[OTHER]).id,
    }
    for name, batch in batches.items():
        rows.add_step(OTHER, name, "batch", awaited_id=batch, result="1")
    rows.add_step(OTHER, "late", "batch", awaited_id=job.batch_id, result="1", timed_out=True)

    erasure.erase_jobs(connection, [job.id])

    assert select("name", "pgjobs_steps", "result = '1'") == ["late", "other"]


def test_only_the_records_that_mention_a_text_are_erased():
    for name in ("alice", "bob"):
        factories.PausedQueueFactory(queue_name=name[0], pause_reason=name)
        factories.JobBatchFactory(name=name)
        factories.BreakerFactory(name=name, keyed_by="bank")
        rows.add_key(OTHER, idempotency_key=name)
        rows.add_use(name)
        factories.BreakerFactory(name=f"of {name[0]}", reason=name)
        pause_job(name[0], reason=name)
        ask(None, "cancel", UnfinishedFilter(), reason=name, total=0)
        rows.add_dependency(OTHER, len(name), result=f'"{name}"')
        rows.add_outcome(OTHER, len(name), result=f'"{name}"')
        rows.add_count(name)
        rows.insert("pgjobs_gate_changes", gate=name)
    rows.insert("pgjobs_alerts", watcher_id="watcher", expires_at=FUTURE, state='["bob"]')
    rows.insert("database_state", read_at=PAST, facts='{"malice": "bob"}')

    erasure.erase_text(connection, "alice")

    assert select("pause_reason", "queue_config") == select("name", "job_batches") == ["", "bob"]
    assert select("name, reason", "breakers") == [("bob", ""), ("of a", ""), ("of b", "bob")]
    assert (
        select("pause_reason", "pgjobs_job_pauses") == select("reason", "bulk_acts") == ["", "bob"]
    )
    for table in ("job_dependencies", "pgjobs_batch_outcomes"):
        assert select("result #>> '{}'", table, "NOT result ? '$unkept'") == ["bob"]
    assert select("idempotency_key", "job_keys") == select("subject", "outcome_counts") == ["bob"]
    assert select("gate", "limit_uses") == select("gate", "pgjobs_gate_changes") == ["bob"]
    assert select("watcher_id", "pgjobs_alerts") == ["watcher"]
    assert select("read_at", "database_state") == [PAST]


def test_an_audit_entry_keeps_its_subject_unless_that_has_the_text():
    for subject in ("alice", "email"):
        factories.AuditEntryFactory(subject=subject, reason="For alice")

    erasure.erase_text(connection, "alice")

    assert select("subject, reason", "admin_audit_log") == [("", ""), ("email", "")]


def test_a_limited_operator_erases_no_records_that_all_tenants_share():
    factories.PausedQueueFactory(pause_reason="alice")
    for tenant in (7, 8):
        factories.CronScheduleFactory(tenant_id=tenant, payload={"to": "alice"})

    erase(SystemActor(name="anna", tenants=frozenset({7})), Person(text="alice"), reason="Asked")

    assert select("pause_reason", "queue_config") == ["alice"]
    assert select("tenant_id", "cron_schedules") == [8]
    assert select("tenants, reason", "admin_audit_log") == [([7], "Asked")]


def test_a_schedule_is_kept_and_reported_while_the_code_declares_it():
    fields, person = {"owner": "project", "payload": {"to": 7}}, Person(arguments={"to": 7})
    factories.CronScheduleFactory(name="declared", **fields)
    factories.CronScheduleFactory(name="removed", removed_at=PAST, **fields)

    assert preview(person).jobs == 2
    assert erase(None, person).declared == select("name", "cron_schedules") == ["declared"]
