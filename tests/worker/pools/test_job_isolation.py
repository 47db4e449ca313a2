"""What a handler sets doesn't reach the next job of its thread or process."""

from __future__ import annotations

import decimal
import json
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context

from django.urls import get_urlconf, set_urlconf
from django.utils import timezone, translation

from django_pgjobs import JobContext
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.pools import PROCESSES
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.utils import decimals
from django_pgjobs.worker.attempts import Attempt
from tests.worker.event_loop import claimed
from tests.worker.running import run_attempt


def read_and_change():
    seen = [
        decimal.getcontext().prec,
        translation.get_language(),
        timezone.get_current_timezone_name(),
        get_urlconf(),
    ]
    decimal.getcontext().prec = 3
    translation.activate("de")
    timezone.activate("Asia/Tokyo")
    set_urlconf("elsewhere")
    return seen


def test_each_job_starts_from_the_context_that_the_project_set_up(monkeypatch):
    registry = Registry()
    registry.add(JobDefinition(name="tests.job", function=read_and_change))
    # As in a child process, which loads the project in the thread that runs the handlers.
    thread = Context()
    thread.run(decimal.getcontext).prec = 50
    monkeypatch.setattr(decimals, "_loaded", [])
    thread.run(decimals.note_decimal_context)

    def run(number):
        context = JobContext(id=number, name="tests.job")
        attempt = Attempt(claimed(number, "tests.job"), context, PROCESSES)
        return json.loads(thread.run(run_attempt, attempt, registry).result)

    # Not in the test's own thread, whose database connections a job would clean up.
    with ThreadPoolExecutor(1) as executor:
        first, second = executor.map(run, [1, 2])

    assert first == second
    assert first[0] == 50
