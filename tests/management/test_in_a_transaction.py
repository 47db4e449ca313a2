"""A command that is called from code leaves the caller's connection and transaction alone."""

from __future__ import annotations

from contextlib import suppress

import pytest
from django.contrib.auth.models import User
from django.db import transaction

from tests.app.jobs import noop
from tests.management.calls import run

COMMANDS = [
    "pgjobs_cancel {id}",
    "pgjobs_doctor",
    "pgjobs_enqueue TESTS.NOOP",
    "pgjobs_erase --text someone@example.com",
    "pgjobs_explain",
    "pgjobs_groups",
    "pgjobs_health",
    "pgjobs_list",
    "pgjobs_maintain --once",
    "pgjobs_move {id} --to-queue other",
    "pgjobs_pause default",
    "pgjobs_purge {id}",
    "pgjobs_redrive {id}",
    "pgjobs_reschedule {id} --at 2100-01-01",
    "pgjobs_resume default",
    "pgjobs_schedules",
    "pgjobs_show {id}",
    "pgjobs_stats",
    "pgjobs_why {id}",
]


@pytest.mark.parametrize("command", COMMANDS)
def test_the_callers_writes_commit(tables, declare, command):
    # With a schedule, maintenance also compares it with the database.
    @declare(cron="0 3 1 1 *")
    def close_year() -> None: ...

    job = noop.enqueue()

    with transaction.atomic():
        User.objects.create(username="before")
        # Health and the doctor find problems, such as the lack of a worker.
        with suppress(SystemExit):
            run(*command.format(id=job.id).split())
        User.objects.create(username="after")

    assert User.objects.count() == 2
