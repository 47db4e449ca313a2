"""A cancelled task is no crash, although Django's status for it is FAILED."""

from __future__ import annotations

import logging
from threading import Event

import django
import pytest
from django.db import connection, transaction
from django.utils.log import AdminEmailHandler

from django_pgjobs import Cancel, operations, signals
from django_pgjobs.adapters.compat import task_finished
from django_pgjobs.backend import enqueue_tasks
from django_pgjobs.backend.jobs import send_finished
from django_pgjobs.exceptions import ProcessDied
from django_pgjobs.models import ActiveJob
from django_pgjobs.states import Outcome
from django_pgjobs.testing import run_jobs
from django_pgjobs.worker.attempts import build_context
from tests import factories
from tests.app import tasks
from tests.app.jobs import noop
from tests.app.tasks import task
from tests.backend.options import set_options
from tests.fixtures.workers import wait_until
from tests.store.calls import WORKER, claim_jobs, reap
from tests.store.rows import PAST

pytestmark = pytest.mark.django_db

LOGGER = "django.tasks" if django.VERSION >= (6, 0) else "django_tasks"


@task(takes_context=True)
def export(context, ending):
    if ending != "crash":
        operations.cancel(context.job.id)
    if context.job.is_cancelled and ending == "return":
        return
    raise Cancel("The order was refunded.") if ending == "raise" else KeyError(ending)


class Mailbox(AdminEmailHandler):
    """Collects the reports that Django's default logging would mail to ``ADMINS``."""

    def __init__(self):
        super().__init__()
        self.setLevel(logging.ERROR)
        self.reports = []

    def send_mail(self, subject, message, *args, **kwargs):
        self.reports.append(message)


@pytest.fixture
def mailed(settings, monkeypatch):
    address = "owner@example.com"
    settings.ADMINS = [address if django.VERSION >= (6, 0) else ("Owner", address)]
    mailbox = Mailbox()
    monkeypatch.setattr(logging.getLogger(LOGGER), "handlers", [mailbox])
    monkeypatch.setattr(logging.getLogger(LOGGER), "propagate", False)
    return mailbox.reports


@pytest.fixture
def heard(settings, on_signal):
    """Give tasks one attempt, and return the statuses that ``task_finished`` reports."""
    set_options(settings, {}, max_attempts=1)
    statuses = []
    on_signal(task_finished, lambda task_result, **kwargs: statuses.append(task_result.status))
    return statuses


@pytest.mark.parametrize("ending", ["return", "raise", "abort"])
def test_a_cancellation_is_signaled_but_not_mailed(heard, mailed, ending):
    export.enqueue(ending)

    run_jobs(raise_errors=False)

    assert (heard, mailed) == (["FAILED"], [])


def test_a_real_failure_is_mailed(heard, mailed):
    export.enqueue("crash")

    run_jobs(raise_errors=False)

    assert heard == ["FAILED"]
    assert ["KeyError" in report for report in mailed] == [True]


@pytest.mark.parametrize(("level", "logged"), [("INFO", ["INFO"]), ("WARNING", [])])
def test_a_cancellation_is_logged_as_information(caplog, level, logged):
    caplog.set_level(level, LOGGER)
    caplog.handler.setLevel(logging.NOTSET)
    tasks.cancel.enqueue()

    run_jobs()

    records = [record for record in caplog.records if "state=FAILED" in record.getMessage()]
    assert [record.levelname for record in records] == logged


def test_a_process_that_is_killed_for_a_cancellation_is_not_mailed(heard, mailed):
    tasks.echo.enqueue()
    context = build_context(claim_jobs(connection).jobs[0], WORKER, Event())
    ending = {"outcome": Outcome.CANCELLED, "error": ProcessDied("Killed.", exit_code=-9)}

    send_finished(context=context, duration=2, will_retry=False, **ending)

    assert (heard, mailed) == (["FAILED"], [])


@pytest.mark.parametrize(("is_cancelled", "mails"), [(True, 0), (False, 1)])
def test_a_lost_attempt_is_mailed_unless_it_was_cancelled(
    tables, heard, mailed, is_cancelled, mails
):
    result = tasks.echo.using(backend="reports").enqueue()
    claim_jobs(connection)
    if is_cancelled:
        operations.cancel(result)
    ActiveJob.objects.update(lease_expires=PAST)

    for attempt in reap(connection):
        signals.attempt_lost.send(None, attempt=attempt)

    assert (heard, len(mailed)) == (["FAILED"], mails)


@pytest.fixture
def finished(on_signal, django_capture_on_commit_callbacks):
    """Return a function that calls another, and returns what ``task_finished`` got meanwhile."""

    def finished(action):
        results = []
        on_signal(task_finished, lambda task_result, **named: results.append(task_result))
        with django_capture_on_commit_callbacks(execute=True):
            action()
        return results

    return finished


@pytest.mark.quick
def test_waiting_tasks_that_are_cancelled_finish_without_mail(finished, mailed):
    results = enqueue_tasks(tasks.echo, [(number,) for number in range(60)])
    others = [noop.enqueue(), factories.pending_job(job_name="other.tasks.unknown")]

    signaled = finished(lambda: operations.cancel([*results, *others]))

    assert [(one.id, one.args) for one in signaled] == [(one.id, one.args) for one in results]
    assert ({one.status for one in signaled}, mailed) == ({"FAILED"}, [])


def test_a_cancellation_that_is_rolled_back_sends_nothing(finished):
    result = tasks.echo.enqueue()

    def cancel_in_vain():
        with transaction.atomic():
            operations.cancel(result)
            transaction.set_rollback(True)

    assert finished(cancel_in_vain) == []


def test_a_task_that_expires_finishes(finished):
    result = tasks.echo.enqueue()
    ActiveJob.objects.update(expires_at=PAST)

    assert [one.id for one in finished(run_jobs)] == [result.id]


def test_a_receiver_gets_no_argument_that_is_erased_or_unreadable(finished, settings):
    tasks.echo.enqueue("ann@example.com")
    (erased,) = finished(lambda: operations.erase(operations.Person(text="ann@example.com")))
    result = tasks.echo.enqueue(password="canary")
    settings.SECRET_KEY = "another"

    unreadable = finished(lambda: operations.cancel(result))[-1]

    assert (erased.args, unreadable.kwargs, unreadable.id) == ([], {}, result.id)


RELEASED = Event()


@task
def hang():
    while not RELEASED.wait(0.01):
        pass


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_a_force_stop_is_signaled_once(worker, heard, on_signal):
    ended = Event()
    on_signal(signals.job_finished, lambda **named: ended.set())
    RELEASED.clear()
    result = hang.enqueue()
    wait_until(lambda: hang.get_result(result.id).status == "RUNNING", "the task starts")

    operations.force_stop(result)

    try:
        assert ended.wait(60)
    finally:
        RELEASED.set()
    assert heard == ["FAILED"]
