"""Jobs of the kill test for durable steps. Each atomic step leaves a row in ``chaos_steps``."""

from __future__ import annotations

from datetime import timedelta
from random import Random
from time import sleep

from django.db import connection

from django_pgjobs import JobContext, get_job, job

TIMEOUT = timedelta(seconds=1)


# In the default queue, the process pool's size would limit the claims.
@job(queue="bulk", max_attempts=100)
def workflow(context: JobContext, *, milliseconds: int, is_patient: bool) -> None:
    """Run five atomic steps around a wait and a sleep.

    The message of a patient job races its suspension, and a lost wake-up leaves it waiting. The
    message of the others races the timeout.
    """

    def write(name: str, value: object) -> int:
        with connection.cursor() as cursor:
            cursor.execute(
                "INSERT INTO chaos_steps VALUES (%s, %s, %s, %s)",
                [context.id, name, context.claims, str(value)],
            )
        if name == "ask":
            delay = TIMEOUT * (0 if is_patient else Random(context.id).uniform(0.5, 1.5))
            answer.using(delay=delay, priority=10 * is_patient).enqueue(job_id=context.id)
        # Kills should land between the write and its commit.
        sleep(milliseconds / 1000)
        return context.claims

    def step(name: str, value: object = "") -> int:
        return context.step(name, lambda: write(name, value), atomic=True)

    first = step("open")
    step("ask")
    message = context.receive("answer", timeout=timedelta(days=1) if is_patient else TIMEOUT)
    step("decide", message.arrived)
    context.sleep("rest", timedelta(seconds=0.1))
    step("confirm", message.arrived)
    step("close", first)


@job(queue="bulk", max_attempts=100, atomic=True)
def answer(*, job_id: int) -> None:
    """Send a workflow its message, unless it has finished."""
    get_job(job_id).send("answer", "yes")
