"""Encryption, erasure and retention of steps and messages."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db import connection as django_connection

from django_pgjobs import JobContext, enqueue_batch, operations
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.exceptions import UndecodablePayload
from django_pgjobs.handler.steps.values import StepCipher
from django_pgjobs.maintenance.partitions import Partitioner
from django_pgjobs.maintenance.unblocking.steps import Resumer
from django_pgjobs.models import CompletedJob
from django_pgjobs.models.internal import OutputPiece
from django_pgjobs.models.steps import JobMessage, JobStep
from django_pgjobs.operations import Person
from django_pgjobs.operations.privacy.reencryption import reencrypt
from django_pgjobs.store.maintenance.partitions import create_partition
from django_pgjobs.testing import advance, run_jobs
from tests import factories
from tests.app.jobs import echo
from tests.handler.steps.samples import SECRET, calls, flow, stored

__all__ = ["calls", "flow"]

pytestmark = pytest.mark.django_db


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
    # The step, the message and the output.
    assert (reencrypt().changed, reencrypt().changed) == (3, 0)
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
        return [one.result if one.has_result else one.status for one in ended]

    job = handler.enqueue()
    run_jobs()
    assert SECRET in stored()

    operations.erase(Person(tag="jane"))

    assert SECRET not in stored()
    advance(60)
    run_jobs()
    assert job.result == ["completed", "completed"]
    assert SECRET not in stored()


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
    assert StepCipher(job.id, 0).read(step.name, step.result) == SECRET
