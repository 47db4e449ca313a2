"""Which failures are not the job's fault, and how often they are excused."""

from __future__ import annotations

import json
from concurrent.futures import BrokenExecutor
from subprocess import CalledProcessError
from threading import Event

import pytest
from django.db import OperationalError
from psycopg.errors import SerializationFailure

from django_pgjobs import JobContext
from django_pgjobs.definitions.attempts.free_retries import count_retry
from django_pgjobs.definitions.attempts.shutdowns import is_caused_by_shutdown
from django_pgjobs.definitions.attempts.transactions import HandlerTransaction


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
    context = JobContext(id=1, name="n", _meta=meta, _has_saved_cursor=True)

    assert json.loads(count_retry(context, cause).counts) == counts


@pytest.mark.parametrize(
    ("cause", "is_excused"),
    [
        (BrokenExecutor(), True),
        (CalledProcessError(-15, "convert"), True),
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
