"""Startup hooks in Celery's own worker."""

from __future__ import annotations

import pytest

from django_pgjobs.models import JobAttempt
from tests.acceptance.workers import add_hook
from tests.celery.transport.workers import events, start
from tests.fixtures.workers import PATIENCE, wait_until

from . import tasks

__all__ = ["events", "start"]


pytestmark = pytest.mark.exhaustive


def test_a_task_is_requeued_until_the_hook_of_its_child_succeeds(app, processes, start):
    calls = add_hook(processes, failing_calls="1 2")
    worker = start("--concurrency=1", JOB_MODULES=["tests.worker.hooked"])
    wait_until(lambda: "no model" in worker.output(), "the hook fails")

    result = tasks.add.delay(1, 2)

    assert wait_until(JobAttempt.objects.first, "the attempt ends").outcome == "released"
    processes.connection.execute("UPDATE jobs_active SET scheduled_at = now()")
    assert result.get(PATIENCE) == 3
    assert calls.read_text() == "xxx"
