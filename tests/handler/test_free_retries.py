"""Which failures are not the job's fault, and how often they are excused."""

from __future__ import annotations

import json
from concurrent.futures import BrokenExecutor
from datetime import timedelta
from subprocess import CalledProcessError
from threading import Event
from types import SimpleNamespace

import pytest
from django.db import IntegrityError, OperationalError
from psycopg.errors import AdminShutdown, SerializationFailure, UniqueViolation

from django_pgjobs import JobContext
from django_pgjobs.handler import shutdowns
from django_pgjobs.handler.free_retries import minimum_retry_delay, next_free_retry
from django_pgjobs.handler.shutdowns import is_caused_by_shutdown
from django_pgjobs.handler.transactions import HandlerTransaction


def wrapped(cause, kind=RuntimeError):
    error = kind()
    error.__cause__ = cause
    return error


@pytest.mark.parametrize(
    ("cause", "counts"),
    [
        ("database", {"database": 1}),
        ("shutdown", {"shutdown": 1, "interrupted": 2}),
        ("interrupted", {"shutdown": 2, "interrupted": 3}),
    ],
)
def test_progress_resets_the_count_of_outages_and_shutdowns(cause, counts):
    meta = json.dumps({"outages": {"shutdown": 2, "interrupted": 2}})
    context = JobContext(id=1, name="n", _meta=meta, _has_saved_progress=True)

    assert json.loads(next_free_retry(context, cause).counts) == counts


@pytest.mark.parametrize(
    ("cause", "is_excused"),
    [
        (BrokenExecutor(), True),
        *(
            (CalledProcessError(code, "convert"), True)
            for code in (-1, -2, -15, 129, 130, 143, 255)
        ),
        (type("ShellError", (Exception,), {"exit_code": 143})(), True),
        (CalledProcessError(137, "convert"), False),
        (CalledProcessError(-9, "convert"), False),
        (CalledProcessError(1, "convert"), False),
    ],
    ids=repr,
)
def test_a_shutdown_excuses_an_error_caused_by_a_stopped_process(cause, is_excused):
    stopping = Event()
    stopping.set()
    context = JobContext(id=1, name="n", max_attempts=2, _stopping=stopping)

    assert is_caused_by_shutdown(context, wrapped(cause)) is is_excused


@pytest.mark.parametrize(
    ("max_attempts", "claims", "is_free"), [(2, 9, True), (2, 10, False), (1, 1, False)]
)
def test_a_conflict_at_commit_counts_every_tenth_time_or_if_the_job_runs_once(
    max_attempts, claims, is_free
):
    own = HandlerTransaction(JobContext(id=1, name="n", max_attempts=max_attempts, claims=claims))
    own.note_returned()

    assert own.may_repeat_after(wrapped(SerializationFailure(), OperationalError)) is is_free


@pytest.mark.parametrize(
    ("state", "error"),
    [
        ({}, wrapped(SerializationFailure(), OperationalError)),
        (
            {"_has_returned": True, "is_committed": True},
            wrapped(SerializationFailure(), OperationalError),
        ),
        ({"_has_returned": True}, wrapped(UniqueViolation(), IntegrityError)),
        ({"_has_returned": True}, wrapped(AdminShutdown(), OperationalError)),
    ],
    ids=["in the handler", "after the commit", "constraint", "outage"],
)
def test_no_other_error_is_taken_for_a_conflict_at_commit(state, error):
    own = HandlerTransaction(JobContext(id=1, name="n", max_attempts=2), **state)

    assert not own.may_repeat_after(error)


@pytest.mark.parametrize(
    ("cause", "limit"),
    [("interrupted", 5), ("refused", 100), ("unmigrated", 25), ("shutdown", 10)],
)
def test_each_cause_has_its_number_of_free_retries(cause, limit):
    def is_allowed(earlier):
        context = JobContext(id=1, name="n", _meta=json.dumps({"outages": {cause: earlier}}))
        return next_free_retry(context, cause).is_allowed

    assert (is_allowed(limit - 1), is_allowed(limit)) == (True, False)


def test_free_retries_slow_down_after_the_tenth_up_to_a_cap():
    assert [minimum_retry_delay(number).total_seconds() for number in (10, 11, 12, 9999)] == [
        0,
        2,
        4,
        600,
    ]
    assert minimum_retry_delay(9999, base=timedelta(days=36_525)) == timedelta(minutes=10)


@pytest.mark.parametrize(
    ("code", "is_stopping", "expected"),
    [
        (-15, False, [2]),
        (255, False, [0.25]),
        (-9, False, []),
        (-9, True, [2]),
        (137, True, [2]),
        (1, True, []),
    ],
)
def test_a_failure_waits_only_if_a_deploy_may_explain_it(monkeypatch, code, is_stopping, expected):
    waits = []
    monkeypatch.setattr(shutdowns, "sleep", waits.append)
    stopping = SimpleNamespace(wait=waits.append, is_set=lambda: is_stopping)
    context = JobContext(id=1, name="n", max_attempts=2, _stopping=stopping)

    shutdowns.wait_for_stop_signal(context, CalledProcessError(code, "convert"))

    assert waits == expected
