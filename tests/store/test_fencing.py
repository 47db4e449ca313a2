"""The fencing checks of starts, cursors and steps. Those of outcomes are in test_finish.py."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.models import ActiveJob
from django_pgjobs.store.finish import finishing
from django_pgjobs.store.run import cursors
from django_pgjobs.store.steps import step_rows
from tests import factories
from tests.factories import WORKER, running_job
from tests.store import rows
from tests.store.rows import HOUR

pytestmark = [pytest.mark.quick, pytest.mark.django_db]

STEP = step_rows.Step("a", "receive", 1)

WRITES = {
    "start_attempts": lambda *claim: finishing.start_attempts(connection, [claim]),
    "reset_attempts": lambda *claim: step_rows.reset_attempts(connection, *claim),
    "close_message": lambda *claim: step_rows.close_message(connection, *claim, "a"),
    "begin_wait": lambda *claim: step_rows.begin_wait(
        connection, *claim, STEP, None, is_watched=False
    ),
    "save_step": lambda *claim: step_rows.save_step(connection, *claim, STEP, HOUR),
    "take_cursor": lambda *claim: cursors.take_cursor(connection, *claim),
    "save_cursor": lambda *claim: cursors.save_cursor(connection, *claim, "1"),
}


@pytest.mark.parametrize(
    "name", ["start_attempts", "reset_attempts", "close_message", "begin_wait"]
)
def test_only_the_current_token_may_write(name):
    job = running_job(max_attempts=1)
    ActiveJob.objects.update(attempt=0)

    assert not WRITES[name](job.id, job.fence_token - 1)
    assert ActiveJob.objects.get().attempt == 0
    assert WRITES[name](job.id, job.fence_token)


@pytest.mark.parametrize("name", ["save_step", "take_cursor", "save_cursor"])
def test_a_cursor_that_a_later_attempt_took_refuses_the_write(name):
    # A statement that waited for the cursor's lock still sees the old row of the job.
    job = running_job()
    rows.insert("job_cursors", job_id=job.id, fence_token=job.fence_token + 1)

    assert not WRITES[name](job.id, job.fence_token)


def test_a_force_stop_applies_only_to_its_attempt_and_worker():
    error = "django_pgjobs.exceptions.LeaseLost"
    factories.JobAttemptFactory(job_id=1, fence_token=5, outcome="cancelled", error_class=error)

    assert finishing.find_force_stopped(
        connection, [(1, 5), (1, 6), (2, 5)], worker_id=WORKER
    ) == [5]
    assert finishing.find_force_stopped(connection, [(1, 5)], worker_id="other") == []
