"""The lifecycle of jobs with private arguments, as steps that a deployment's processes take.

CANARY=… python -m tests.security.life enqueue operate redrive
"""

from __future__ import annotations

import os
import sys
from datetime import timedelta

import django
from django.db import DatabaseError, connection, transaction


def enqueue(canary: str) -> None:
    """Enqueue in every supported way."""
    from django_pgjobs import enqueue_batch, enqueue_many
    from tests.app.jobs import echo, noop, refuse

    for _ in range(7):
        # The first few are not prepared.
        echo.enqueue(canary)
    refuse.enqueue(canary)
    enqueue_many([echo.prepare(canary), refuse.prepare(canary)])
    enqueue_many([echo.prepare(canary) for _ in range(100)])
    later = {"delay": timedelta(hours=1)}
    for _ in range(2):
        echo.using(unique_key="once").enqueue(canary)
        echo.using(unique_key="latest", replace=True, **later).enqueue(canary)
    first = echo.using(group="ledger", meta={"note": canary}, tags=[canary]).enqueue(canary)
    enqueue_batch([echo.using(after=first).prepare(canary)], on_success=noop.prepare())


def enqueue_in_vain(canary: str) -> None:
    """Enqueue jobs that the server rejects, and print the errors."""
    from django_pgjobs import enqueue_many
    from tests.app.jobs import echo

    with connection.cursor() as cursor:
        cursor.execute(
            "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS "
            "$$ BEGIN RAISE 'No jobs today.'; END $$"
        )
        cursor.execute(
            "CREATE TRIGGER refuse BEFORE INSERT ON jobs_active "
            "FOR EACH ROW EXECUTE FUNCTION refuse()"
        )
    for prepared in ([echo.prepare(canary)], [echo.prepare(canary) for _ in range(100)]):
        try:
            with transaction.atomic():
                enqueue_many(prepared)
        except DatabaseError as error:
            print(repr(error), repr(error.__cause__), repr(prepared[0]))
    with connection.cursor() as cursor:
        cursor.execute("DROP TRIGGER refuse ON jobs_active")


def operate(canary: str) -> None:
    """Perform operator actions, and write schedules."""
    from django_pgjobs.models import ActiveJob
    from django_pgjobs.operations.actions import cancel, pause, resume
    from django_pgjobs.operations.actions.erasure import Person, erase
    from django_pgjobs.operations.actions.schedules import put_schedule, run_schedule
    from tests.app.jobs import echo

    waiting = ActiveJob.objects.waiting().first()
    cancel(None, [waiting.id], reason="Not needed.")
    pause(None, "email")
    resume(None, "email")
    for value in (canary, f"{canary}!"):
        schedule = put_schedule(None, echo, name="m", cron="@monthly", arguments={"value": value})
    run_schedule(None, schedule.pk)
    erase(None, Person(tag="nobody", text="nobody at all"))


def enqueue_watched(canary: str) -> None:
    """Enqueue a job that records what other sessions see. The reversed canary is encrypted."""
    from tests.app.jobs import look_around

    look_around.enqueue(canary, secret=canary[::-1])


def forget(canary: str) -> None:
    """Erase everything that contains the canary."""
    from django_pgjobs.operations.actions.erasure import Person, erase

    assert erase(None, Person(text=canary)).jobs > 100


def redrive(canary: str) -> None:
    """Redrive every dead job."""
    from django_pgjobs.operations.actions import redrive_matching
    from django_pgjobs.operations.filters import UnsuccessfulFilter

    assert redrive_matching(None, UnsuccessfulFilter(all=True)).redriven


if __name__ == "__main__":
    django.setup()
    for step in sys.argv[1:]:
        globals()[step](os.environ["CANARY"])
