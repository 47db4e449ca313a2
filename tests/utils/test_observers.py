"""An observer's error changes no job's outcome, and hides no interruption."""

from __future__ import annotations

import logging
import re
from contextlib import nullcontext
from functools import partial
from pathlib import Path

import pytest
from django.db import DataError, connection, transaction
from django.dispatch import Signal

import django_pgjobs
from django_pgjobs import get_job, operations, signals
from django_pgjobs.adapters.compat import task_enqueued
from django_pgjobs.exceptions import JobTimeout
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import run_jobs
from django_pgjobs.utils.observers import notify, observed_by, observing
from tests.app import tasks
from tests.app.jobs import noop
from tests.fixtures.workers import on_signal

__all__ = ["on_signal"]

logger = logging.getLogger("django_pgjobs")


class Crashed(Exception):
    pass


def raising(error):
    def observer(*args, **named):
        raise error

    return observer


def divide_by_zero(*args, **named):
    with connection.cursor() as cursor:
        cursor.execute("SELECT 1 / 0")


def save_invalid_row(*args, **named):
    """Break the transaction without a query."""
    ActiveJob(priority="high").save()


@pytest.fixture(params=["handler", "filter", "factory"])
def on_log(request, monkeypatch):
    """Return a function that has logging call an observer for each of our records."""
    original = logging.getLogRecordFactory()

    def on_log(observer):
        def make_record(name, *args, **options):
            if name == logger.name:
                observer()
            return original(name, *args, **options)

        if request.param == "factory":
            logging.setLogRecordFactory(make_record)
        elif request.param == "filter":
            monkeypatch.setattr(logger, "filters", [observer])
        else:
            handler = logging.Handler()
            handler.emit = observer
            monkeypatch.setattr(logger, "handlers", [handler])

    yield on_log
    logging.setLogRecordFactory(original)


def test_an_error_of_logging_is_printed_and_the_handler_runs_once(db, declare, on_log, capsys):
    runs = []

    @declare
    def pay():
        runs.append("paid")
        logger.warning("a line of the package")

    on_log(raising(Crashed("no request")))
    job = pay.enqueue()
    run_jobs()

    assert (get_job(job.id).status, runs) == ("completed", ["paid"])
    assert "Crashed: no request" in capsys.readouterr().err


def test_every_logger_of_the_package_is_guarded(monkeypatch):
    sources = (path.read_text("utf-8") for path in Path(django_pgjobs.__path__[0]).rglob("*.py"))
    names = set(re.findall(r'getLogger\("(django_pgjobs[\w.]*)"\)', "".join(sources)))
    reached = set()

    def broken(record):
        reached.add(record.name)
        raise Crashed

    for name in names:
        monkeypatch.setattr(logging.getLogger(name), "filters", [broken])
        logging.getLogger(name).critical("a line")

    assert reached == names > {"django_pgjobs"}


def test_the_projects_own_loggers_still_raise(monkeypatch):
    monkeypatch.setattr(logging.getLogger("shop"), "filters", [raising(Crashed())])

    with pytest.raises(Crashed):
        logging.getLogger("shop").critical("a line")


def test_a_record_keeps_its_caller_and_its_extra(caplog):
    logger.warning("job %s", 7, extra={"job_id": 7})

    (record,) = caplog.records
    assert (record.pathname, record.getMessage(), record.job_id) == (__file__, "job 7", 7)


@pytest.mark.parametrize("on_log", ["factory"], indirect=True)
def test_a_line_survives_a_broken_record_factory(on_log, caplog):
    on_log(raising(Crashed()))

    logger.warning("job %s", 7)

    assert caplog.messages == ["job 7"]


@pytest.mark.parametrize("kind", [JobTimeout, KeyboardInterrupt])
def test_an_interruption_passes_through_logging(on_log, kind):
    on_log(raising(kind()))

    with pytest.raises(kind):
        logger.warning("a line")


def test_celerys_soft_time_limit_is_an_interruption():
    kind = pytest.importorskip("celery.exceptions").SoftTimeLimitExceeded

    with pytest.raises(kind), observing("The tracer"):
        raise kind


def test_a_timeout_that_an_observer_wraps_is_raised():
    def export():
        try:
            raise JobTimeout
        except Exception as error:
            raise Crashed from error

    with pytest.raises(JobTimeout), observing("The tracer"):
        export()


def test_a_timeout_that_the_caller_is_handling_is_not_raised_again(caplog):
    try:
        raise JobTimeout
    except JobTimeout:
        with observing("The tracer"):
            raise Crashed from None

    assert caplog.records[0].exc_info[0] is Crashed


@pytest.mark.parametrize(
    ("observer", "kind"), [(divide_by_zero, DataError), (save_invalid_row, ValueError)]
)
def test_an_error_that_breaks_the_transaction_is_raised(db, on_log, observer, kind):
    on_log(observer)

    with pytest.raises(kind), transaction.atomic():
        logger.warning("a line")


def test_a_failed_query_in_the_observers_own_savepoint_is_suppressed(db, on_log):
    on_log(transaction.atomic(divide_by_zero))

    with transaction.atomic():
        job = noop.enqueue()
        logger.warning("a line")

    assert get_job(job.id).status == "pending"


def test_an_observer_does_not_replace_the_error_that_broke_the_transaction(db):
    class Tracer(nullcontext):
        __exit__ = raising(Crashed())

    with pytest.raises(DataError), transaction.atomic(), observed_by("The tracer", Tracer()):
        divide_by_zero()


def test_a_receiver_without_a_name_cannot_fail_a_cancellation(tables, on_signal):
    job = noop.enqueue()
    on_signal(signals.jobs_cancelled, partial(raising(Crashed())))

    operations.cancel([job.id])

    assert get_job(job.id).status == "cancelled"


def test_a_receiver_without_a_name_cannot_fail_an_enqueue(db, on_signal):
    on_signal(task_enqueued, partial(raising(Crashed())))

    tasks.echo.enqueue()

    assert ActiveJob.objects.count() == 1


def test_a_timeout_in_a_receiver_reaches_the_code_that_enqueues(tables, on_signal):
    on_signal(task_enqueued, raising(JobTimeout()))

    with pytest.raises(JobTimeout):
        tasks.echo.enqueue()

    assert not ActiveJob.objects.exists()


def test_a_receiver_cannot_silently_roll_back_an_enqueue(tables, on_signal):
    on_signal(task_enqueued, save_invalid_row)

    with pytest.raises(transaction.TransactionManagementError):
        tasks.echo.enqueue()


def test_the_other_receivers_run_and_their_responses_are_returned():
    signal, error = Signal(), Crashed()
    signal.connect(raising(error), weak=False)
    signal.connect(lambda **named: "sent", weak=False)

    assert [response for _, response in notify(signal, None)] == [error, "sent"]
