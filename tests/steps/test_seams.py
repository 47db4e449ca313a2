"""Steps together with the other features."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.contrib.auth.models import User
from django.db import connection as django_connection

from django_pgjobs import JobContext, enqueue_batch, get_job, operations
from django_pgjobs.administration.privacy.reencryption import reencrypt
from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.arguments.encryption import new_key
from django_pgjobs.definitions.steps.values import Owner
from django_pgjobs.exceptions import (
    OperationError,
    PermissionRequired,
    StepError,
    UndecodablePayload,
)
from django_pgjobs.maintenance.partitions import Partitioner
from django_pgjobs.maintenance.unblocking.steps import Resumer
from django_pgjobs.models import ActiveJob, AuditEntry, CompletedJob
from django_pgjobs.models.internal import OutputPiece
from django_pgjobs.models.steps import JobMessage, JobStep
from django_pgjobs.operations import Person
from django_pgjobs.store.maintenance.partitions import create_partition
from django_pgjobs.testing import advance, run_jobs
from tests import factories
from tests.app.jobs import Broken, echo

pytestmark = pytest.mark.django_db

SECRET = "jane@example.com"


@pytest.fixture
def calls():
    return []


@pytest.fixture
def flow(declare, calls):
    def flow(**options):
        @declare(name="tests.flow", **options)
        def handler(context: JobContext, number: int = 0) -> list:
            context.write("text")
            first = context.step("first", lambda: calls.append("first") or SECRET)
            answer = context.receive("answer", timeout="1 day")
            context.step("last", lambda: calls.append("last"))
            if answer.value == "fail":
                raise Broken
            return [len(first), number]

        return handler

    return flow


def stored() -> str:
    return str([*JobStep.objects.values_list(), *JobMessage.objects.values_list()])


def test_values_are_encrypted_and_keys_can_be_rotated(flow, settings):
    old, new = new_key(), new_key()
    settings.PGJOBS = {"ENCRYPTION_KEYS": [old]}
    job = flow(encrypt=True).enqueue()
    run_jobs()
    job.send("answer", SECRET)
    assert SECRET not in stored()

    settings.PGJOBS = {"ENCRYPTION_KEYS": [new]}
    assert reencrypt().unreadable == 1
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new, old]}
    # The step, the message, and the output if it is encrypted.
    assert (reencrypt().changed, reencrypt().changed) == (2 + get_settings().encrypt_results, 0)
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new]}

    assert [run.result for run in run_jobs()] == [[len(SECRET), 0]]
    assert SECRET not in stored()


def test_existing_values_can_be_encrypted(flow, settings):
    flow().enqueue().send("answer", SECRET)
    run_jobs()
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": True}

    reencrypt()

    assert SECRET not in stored()


def test_an_encrypted_message_is_useless_to_another_job(flow, settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": True}
    handler = flow()
    other, job = handler.using(delay=60).enqueue(), handler.enqueue()
    other.send("answer")
    JobMessage.objects.update(job_id=job.id)

    with pytest.raises(UndecodablePayload):
        run_jobs()


@pytest.mark.parametrize("encrypts", [False, True])
def test_erasure_finds_a_person_in_steps_and_messages(flow, settings, encrypts):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": encrypts}
    handler = flow()
    handler.enqueue()
    run_jobs()
    handler.enqueue().send("answer", {"from": SECRET})
    handler.enqueue().send("answer", "john")

    assert operations.erase(Person(text=SECRET.upper())).jobs == 2

    assert (JobStep.objects.count(), JobMessage.objects.count()) == (0, 1)


def test_erasure_removes_the_results_that_waiting_jobs_have_copied(declare):
    child = echo.using(tags=["jane"]).enqueue(SECRET)
    batch = enqueue_batch([echo.using(tags=["jane"]).prepare(SECRET)])

    @declare
    def handler(context: JobContext) -> list:
        ended = [context.wait_for_job("job", child.id), *context.wait_for_batch("all", batch.id)]
        context.sleep("pause", 60)
        return [one.result for one in ended]

    job = handler.enqueue()
    run_jobs()
    assert SECRET in stored()

    operations.erase(Person(tag="jane"))

    assert SECRET not in stored()
    advance(60)
    with pytest.raises(StepError, match="erased"):
        run_jobs()
    assert job.status == "dead"


@pytest.mark.slow
def test_steps_are_deleted_with_the_history_of_their_job(connection, flow):
    handler = flow()
    old, purged, kept = (handler.enqueue() for _ in range(3))
    for job in (old, purged, kept):
        job.send("answer")
    run_jobs()
    then = factories.server_now() - timedelta(days=3)
    create_partition(
        connection, table="jobs_completed", day=then.date(), lock_timeout=timedelta(seconds=10)
    )
    CompletedJob.objects.filter(pk=old.id).update(completed_at=then)

    Partitioner(days_ahead=0, retention=timedelta(days=1)).run_once(connection, batch_size=10)
    operations.purge(purged)

    for model in (JobStep, JobMessage, OutputPiece):
        assert set(model.objects.values_list("job_id", flat=True)) == {kept.id}


def test_a_suspended_job_keeps_its_group_and_key_and_does_not_expire(flow, calls):
    handler = flow().using(group="g")
    job = handler.using(idempotency_key="k", expires=60).enqueue()
    handler.enqueue()
    run_jobs()
    advance("1 hour")
    run_jobs()

    assert calls == ["first"]
    assert handler.using(idempotency_key="k").enqueue().id == job.id
    job.send("answer")
    run_jobs()
    assert calls == ["first", "last", "first"]


@pytest.mark.parametrize("is_redriven", [False, True])
@pytest.mark.parametrize("debounce", [None, 1])
def test_a_job_with_steps_never_gets_other_arguments(flow, is_redriven, debounce):
    handler = flow(unique_by=[], debounce=debounce).using(**{} if debounce else {"replace": True})
    job = handler.enqueue(number=1)
    advance(1)
    run_jobs()
    if is_redriven:
        assert job.cancel()
        assert job.redrive()

    assert handler.enqueue(number=2).id != job.id

    assert ActiveJob.objects.get(pk=job.id).payload == {"number": 1}


def test_a_redrive_continues_and_a_clone_starts_over(flow, calls):
    job = flow().enqueue()
    run_jobs()
    job.cancel()
    assert not job.send("answer")

    job.redrive()
    operations.move(job, queue="other")
    run_jobs()
    assert calls == ["first"]
    operations.clone(job)
    run_jobs()
    assert calls == ["first", "first"]


def test_a_job_that_cannot_decrypt_its_message_keeps_its_delay(flow, settings):
    old, new = new_key(), new_key()
    settings.PGJOBS = {"ENCRYPTION_KEYS": [old]}
    job = flow(encrypt=True).enqueue()
    run_jobs()
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new, old]}
    job.send("answer", SECRET)
    settings.PGJOBS = {"ENCRYPTION_KEYS": [old]}
    run_jobs(raise_errors=False)

    assert not Resumer().run_once(django_connection, batch_size=10).notes
    assert SECRET not in stored()

    settings.PGJOBS = {"ENCRYPTION_KEYS": [new, old]}
    advance(60)
    run_jobs()
    assert job.status == "completed"
    step = JobStep.objects.get(name="answer")
    assert Owner(job.id, 0).read(step.name, step.result) == SECRET


def test_a_failure_hook_runs_only_when_the_job_is_dead(flow, declare, calls):
    @declare
    def hook(number: int = 0) -> None:
        calls.append("hook")

    job = flow(max_attempts=1, on_failure=hook).enqueue()
    run_jobs()
    job.send("answer", "fail")
    run_jobs(raise_errors=False)

    assert calls == ["first", "last", "hook"]


def test_a_redrive_from_a_step_repeats_it_and_the_later_ones(flow, calls):
    job = flow(max_attempts=1).enqueue()
    job.send("answer", "fail")
    assert operations.redrive_from_step(job, "first").skipped == [job.id]
    run_jobs(raise_errors=False)
    with pytest.raises(OperationError, match="'other'"):
        operations.redrive_from_step(job, "other")
    assert get_job(job.id).status == "dead"

    assert operations.redrive_from_step(job, "answer").redriven == [job.id]
    run_jobs()
    assert operations.send_message(job, "answer", SECRET, reason="Approved.")
    run_jobs()

    assert (job.status, calls) == ("completed", ["first", "last", "last"])
    entries = AuditEntry.objects.exclude(subject="").order_by("pk")
    assert [(one.act, one.subject) for one in entries] == [
        ("redrive from step", "answer"),
        ("send message", "answer"),
    ]
    assert SECRET not in str(entries.values_list())


def only_tenant_7(user):
    return [7]


def test_sending_needs_a_permission_for_the_tenant(flow, settings):
    handler = flow()
    own, foreign = (handler.using(tenant=tenant).enqueue() for tenant in (7, 8))
    with pytest.raises(PermissionRequired):
        operations.send_message(own, "answer", user=User.objects.create_user("bob"))
    anna = User.objects.create_user("anna")
    anna.user_permissions.add(anna.user_permissions.model.objects.get(codename="message_job"))
    settings.PGJOBS = {"OPERATOR_TENANTS": f"{__name__}.only_tenant_7"}

    assert not operations.send_message(foreign, "answer", user=anna)
    with pytest.raises(OperationError):
        operations.send_message(own, "answer", object(), user=anna)
    assert operations.send_message(own, "answer", user=anna)
