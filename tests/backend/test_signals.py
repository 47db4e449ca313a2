"""``task_finished`` is sent once, with the result, however the last attempt ends."""

from __future__ import annotations

from datetime import timedelta
from threading import Event

import pytest
from django.db import connection

from django_pgjobs import Cancel, signals
from django_pgjobs.adapters.compat import task_finished
from django_pgjobs.backend.jobs import send_finished
from django_pgjobs.exceptions import ProcessDied
from django_pgjobs.models import ActiveJob
from django_pgjobs.states import Outcome
from django_pgjobs.testing import run_jobs
from django_pgjobs.worker.attempts import build_context
from tests.app import jobs, tasks
from tests.store.calls import WORKER, claim_jobs, reap
from tests.store.rows import PAST

pytestmark = pytest.mark.django_db


@pytest.fixture
def finished(on_signal):
    results = []
    on_signal(task_finished, lambda task_result, **kwargs: results.append(task_result))
    return results


def test_receivers_get_the_return_value_and_the_queue(finished):
    tasks.echo.using(queue_name="mail").enqueue(1)

    run_jobs()

    assert [(one.return_value, one.task.queue_name) for one in finished] == [([[1], {}], "mail")]


@pytest.mark.parametrize(
    ("outcome", "error", "reported"),
    [
        (Outcome.CANCELLED, None, [Cancel]),
        (Outcome.LOST, ProcessDied("Killed.", exit_code=-9), [ProcessDied]),
        (Outcome.LOST, None, []),
    ],
)
def test_a_worker_reports_a_cancellation_or_a_crash_but_no_lost_lease(
    finished, outcome, error, reported
):
    tasks.echo.enqueue()
    context = build_context(claim_jobs(connection).jobs[0], WORKER, Event())

    send_finished(context=context, outcome=outcome, error=error, duration=2, will_retry=False)

    assert [one.errors[-1].exception_class for one in finished] == reported
    assert all(one.finished_at - one.started_at == timedelta(seconds=2) for one in finished)


def test_maintenance_reports_a_task_whose_last_attempt_was_lost(tables, finished):
    last = tasks.echo.using(backend="reports").enqueue()
    tasks.echo.enqueue()
    jobs.noop.using(max_attempts=1).enqueue()
    claim_jobs(connection)
    ActiveJob.objects.update(lease_expires=PAST)

    for attempt in reap(connection):
        signals.attempt_lost.send(None, attempt=attempt)

    assert [(one.id, one.status) for one in finished] == [(last.id, "FAILED")]
