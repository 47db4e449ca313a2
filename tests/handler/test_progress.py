"""Progress of handlers."""

from __future__ import annotations

import json
from datetime import timedelta

import pytest

from django_pgjobs import JobContext
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.exceptions import InvalidHandler
from django_pgjobs.handler import timeouts
from django_pgjobs.handler.context import reported_progress, start_timeouts
from django_pgjobs.handler.progress import JobProgress

HOUR = timedelta(hours=1)


def context(progress_timeout=None):
    context = JobContext(id=1, name="tests.job")
    start_timeouts(context, None, progress_timeout)
    return context


def stored(context):
    text = reported_progress(context).encode()
    return json.loads(text) if text else None


def test_the_latest_report_is_kept():
    job = context()

    job.progress(1, 10)
    job.progress(2, 10, "pages")

    assert stored(job) == {"current": 2, "total": 10, "message": "pages"}


def test_nothing_is_stored_without_a_report():
    assert reported_progress(context()) is None
    assert stored(context(HOUR)) is None


def test_the_message_is_truncated():
    job = context()

    job.progress(1, message="x" * 10_000 + "\x00")

    assert len(stored(job)["message"]) <= 200


@pytest.mark.parametrize("value", ["3", None, True, 3 + 0j])
def test_progress_is_a_number(value):
    with pytest.raises(TypeError, match="int or float"):
        context().progress(value)


@pytest.mark.parametrize("value", [float("nan"), float("inf"), 10**400, -(10**16)])
def test_progress_must_be_finite_and_in_range(value):
    for arguments in ((value,), (1, value)):
        with pytest.raises(ValueError, match="number"):
            context().progress(*arguments)


def test_a_message_is_text():
    with pytest.raises(TypeError, match="message"):
        context().progress(1, 2, 3)


def test_without_a_timeout_progress_may_stand_still():
    job = context()
    job.progress(1)

    assert not reported_progress(job).has_stalled


def test_unchanged_progress_stalls_after_the_timeout(monkeypatch):
    now = 0.0
    monkeypatch.setattr("django_pgjobs.handler.progress.monotonic", lambda: now)
    job = context(timedelta(seconds=10))
    states = []

    for now, current in ((9.0, 1), (18.0, 1), (19.5, 1), (20.0, 2), (29.0, 2)):
        states.append(reported_progress(job).has_stalled)
        job.progress(current, message=str(now))
        states.append(reported_progress(job).has_stalled)

    # Only at 19.5 was it unchanged for too long. Repeating a value doesn't reset the clock.
    assert states == [False, False, False, False, True, True, True, False, False, False]


def test_a_progress_timeout_requires_a_handler_that_takes_the_context():
    def handler():
        pass

    with pytest.raises(InvalidHandler, match=r"progress_timeout .*[cC]ontext"):
        JobDefinition(name="tests.job", function=handler, progress_timeout=HOUR)


@pytest.mark.parametrize("timeout", [timedelta(0), -10, "soon"])
def test_a_progress_timeout_is_a_duration(timeout):
    def handler(context):
        pass

    with pytest.raises(InvalidHandler, match=r"progress_timeout.*duration"):
        JobDefinition(name="tests.job", function=handler, progress_timeout=timeout)


def test_zero_is_a_report():
    job = context()

    job.progress(0, 0)

    assert stored(job) == {"current": 0, "total": 0}


def test_a_progress_timeout_replaces_the_default_timeout(settings):
    settings.PGJOBS = {"DEFAULT_TIMEOUT": HOUR}

    def export(context): ...

    assert (
        JobDefinition(name="x", function=export, progress_timeout=HOUR).effective_timeout is None
    )


@pytest.mark.parametrize(
    ("current", "total", "percent"),
    [(-1, 2, 0), (3, 2, 100), (999, 1000, 99), (1, None, None), (0, 0, None)],
)
def test_the_percentage_stays_within_its_range(current, total, percent):
    assert JobProgress(current, total).percent == percent


@pytest.mark.parametrize(
    ("reports", "deadline"),
    [({8: 1, 16: 2}, 26), ({8: 1, 16: 1}, 18), ({11: 1}, 10)],
    ids=["advancing", "repeated", "too late"],
)
def test_only_new_and_timely_progress_restarts_the_timeout(monkeypatch, reports, deadline):
    times = [0]
    monkeypatch.setattr(timeouts, "monotonic", lambda: times[-1])
    job = JobContext(
        id=1, name="n", _expires_at=10, _timeout_extension=timeouts.TimeoutExtension(10)
    )

    for time, current in reports.items():
        times.append(time)
        job.progress(current)

    times.append(deadline - 1)
    assert not timeouts.has_timed_out(job)
    times.append(deadline)
    assert timeouts.has_timed_out(job)


@pytest.mark.parametrize("timeout", [None, HOUR])
def test_progress_extends_only_the_default_timeout(timeout):
    def export(context): ...

    definition = JobDefinition(name="x", function=export, timeout=timeout)

    assert definition.progress_extends_timeout is (timeout is None)


def test_the_bounds_of_progress_are_accepted():
    job = context()

    job.progress(-(10**15), 10**15)

    assert stored(job) == {"current": -(10**15), "total": 10**15}


def test_a_new_message_restarts_the_timeout_and_its_grace_period(monkeypatch):
    times = [0]
    monkeypatch.setattr(timeouts, "monotonic", lambda: times[-1])
    job = JobContext(
        id=1, name="n", _expires_at=10, _timeout_extension=timeouts.TimeoutExtension(10)
    )
    job.progress(1, message="reading")
    times.append(5)

    job.progress(1, message="writing")

    times.append(20)
    assert [timeouts.has_timed_out(job, since=grace) for grace in (5, 6)] == [True, False]
