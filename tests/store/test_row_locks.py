"""The locks that keep a message and a redrive from racing an enqueue."""

from __future__ import annotations

from django_pgjobs.store.operations import redrives
from django_pgjobs.store.steps import messages
from tests.factories import cancelled_job, pending_job, running_job
from tests.store import rows


def test_a_sender_locks_only_a_job_that_could_be_replaced_or_is_being_moved(connect):
    sender, other = connect(), connect()
    rows.insert("tenant_holds", tenant_id=7, had_config=False)
    locked = [pending_job(idempotency_key="a"), pending_job(tenant_id=7)]
    free = [running_job(idempotency_key="b"), pending_job()]

    with sender.transaction():
        for job in locked + free:
            messages.insert_message(sender, job.id, "a", "1")

        found = other.execute("SELECT id FROM jobs_active ORDER BY id FOR UPDATE SKIP LOCKED")

    assert [job_id for (job_id,) in found] == rows.ids(free)


def test_a_job_is_not_redriven_while_the_period_of_its_key_is_locked(connect):
    producer, operator = connect(), connect()
    job = cancelled_job(idempotency_key="k")
    rows.add_key(job.id)

    with producer.transaction():
        producer.execute("SELECT FROM job_keys FOR UPDATE")
        for fields in ({"tenant_id": 7}, {"job_name": "former"}, {"idempotency_key": "other"}):
            rows.add_key(job.id, **fields)
        operator.execute("SET lock_timeout = '1s'")

        (found,) = redrives.redrive_jobs(operator, [job.id])

    assert not found.is_redriven
