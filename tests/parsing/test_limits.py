"""Oversized input is rejected early and briefly, and the reference lists the real limits."""

from __future__ import annotations

import itertools
from math import log10
from pathlib import Path
from threading import Event

import pytest
from django.core.management import CommandError, call_command

from django_pgjobs import enqueue, enqueue_batch, parsing, preview_schedule
from django_pgjobs.arguments import codec, payloads
from django_pgjobs.arguments.codec import MAX_DEPTH
from django_pgjobs.conf import MAX_SHARDS, PgJobsSettings, validation
from django_pgjobs.cron import expressions, previews
from django_pgjobs.definitions.gates import breakers, limits
from django_pgjobs.definitions.schedules import declaration
from django_pgjobs.definitions.validation import CHUNK_SIZES, MAX_NAME_BYTES, PRIORITIES
from django_pgjobs.exceptions import (
    EnqueueError,
    InvalidOption,
    InvalidSchedule,
    OperationError,
    PayloadTooLarge,
)
from django_pgjobs.handler import cursors, errors, logs, output, progress
from django_pgjobs.handler.steps import journal, waits
from django_pgjobs.mail import sizes
from django_pgjobs.operations.actions import erasure, reasons
from django_pgjobs.producer.jobs import MAX_BATCH_NAME_BYTES
from django_pgjobs.producer.options import MAX_KEY_BYTES, MAX_PARENTS, MAX_TAGS
from django_pgjobs.store.steps.messages import MAX_UNREAD
from django_pgjobs.testing import run_jobs
from django_pgjobs.testing.runs import MOST_RUNS
from django_pgjobs.worker.attempts import build_context
from django_pgjobs.worker.options import MAX_WEIGHT
from tests import factories
from tests.app.jobs import echo, noop
from tests.worker.turns import Turns, registry_of

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "limits.md"
HUGE = "x" * 100_000


def test_tags_and_parents_are_not_read_beyond_their_limits():
    numbers = itertools.count(1)

    noop.using(tags=map(str, range(MAX_TAGS)), after=range(1, MAX_PARENTS + 1))
    with pytest.raises(InvalidOption, match="1,000 tags"):
        noop.using(tags=map(str, itertools.islice(numbers, 100_000)))
    with pytest.raises(InvalidOption, match="1,000 others"):
        noop.using(after=itertools.islice(numbers, 100_000))

    assert next(numbers) < MAX_TAGS + MAX_PARENTS + 10


def test_the_name_of_a_batch_is_bounded(db):
    with pytest.raises(InvalidOption, match="10,000"):
        enqueue_batch([], name="x" * (MAX_BATCH_NAME_BYTES + 1))

    assert enqueue_batch([], name="x" * MAX_BATCH_NAME_BYTES).id


def test_the_text_of_an_erasure_is_bounded():
    with pytest.raises(OperationError, match="1,000"):
        erasure.Person(text="x" * 1001)

    assert erasure.Person(text="x" * 1000).text


def test_a_preview_is_bounded(db):
    with pytest.raises(InvalidSchedule, match="10,000"):
        preview_schedule("@every 1h", count=previews.MAX_COUNT + 1)
    with pytest.raises(CommandError, match="10,000"):
        call_command("pgjobs_schedules", next=previews.MAX_COUNT + 1)

    assert len(preview_schedule("@every 1h", count=previews.MAX_COUNT)) == previews.MAX_COUNT


@pytest.mark.parametrize("is_huge", [False, True])
def test_only_a_huge_error_is_shortened_in_the_log(db, declare, caplog, is_huge):
    @declare
    def parse():
        raise ValueError(f"start {HUGE if is_huge else HUGE[:20_000]} end")

    parse.enqueue()
    run_jobs(raise_errors=False)

    (record,) = [record for record in caplog.records if record.exc_info]
    assert (record.exc_info[0] is ValueError) != is_huge
    assert len(caplog.text) < errors.MAX_TRACEBACK + 1000
    assert all(part in caplog.text for part in ("in parse", "ValueError: start", "x end"))


def test_a_cursor_is_bounded_and_the_setting_raises_the_bound(connection, settings):
    factories.pending_job()
    worker = Turns(connection, registry_of())
    context = build_context(worker.begin()[0], worker.name, Event())
    large = "x" * cursors.MAX_CURSOR_BYTES
    context.save_cursor(large[2:])

    with pytest.raises(PayloadTooLarge, match="cursor"):
        context.save_cursor(large)

    assert context.cursor == large[2:]
    settings.PGJOBS = {"MAX_PAYLOAD_BYTES": "2 MB"}
    context.save_cursor(large)


@pytest.mark.parametrize(
    "call",
    [
        lambda: noop.using(tags=[HUGE]),
        lambda: noop.using(queue=HUGE),
        lambda: noop.using(priority=10**5000),
        lambda: noop.using(**{HUGE: 1}),
        lambda: noop.prepare(**{HUGE: 1}),
        lambda: echo.prepare({HUGE: object()}),
        lambda: enqueue(HUGE),
    ],
    ids=["tag", "queue", "priority", "option", "argument", "key", "job"],
)
def test_an_error_does_not_repeat_a_huge_value(call):
    with pytest.raises(EnqueueError) as caught:
        call()

    assert len(str(caught.value)) < 500


def test_the_page_has_the_figures_of_the_code():
    defaults = PgJobsSettings()
    queue = max(size for size in range(1, 300) if validation.QUEUE_NAME.fullmatch("q" * size))
    figures = {
        "Arguments": f"{defaults.max_payload_bytes // 2**10} kB",
        "Arguments in a storage": f"{defaults.max_stored_payload_bytes // 2**20} MB",
        "Meta": f"{defaults.max_payload_bytes // 2**10} kB",
        "Nesting of lists and dicts": f"{MAX_DEPTH} levels",
        "Digits of an integer": f"{int(codec._MAX_INT_BITS * log10(2)) // 1000 * 1000:,}",
        "Tags of a job": f"{MAX_TAGS:,}",
        "Tag, idempotency key, group": f"{MAX_KEY_BYTES} bytes",
        "Jobs that a job waits for": f"{MAX_PARENTS:,}",
        "Priority": f"{PRIORITIES[0]:,} to {PRIORITIES[-1]:,}",
        "Attempts": f"{validation.MAX_ATTEMPTS:,}",
        "Recipients of an email": f"{sizes.MAX_RECIPIENTS:,}",
        "Body and attachments of an email": f"{sizes.MAX_CONTENT_BYTES // 2**20} MB",
        "Delay, backoff, expiry": f"{validation.LONGEST_DURATION.days:,} days",
        "Job name": f"{MAX_NAME_BYTES} bytes",
        "Queue name": f"{queue} characters",
        "Batch name": f"{MAX_BATCH_NAME_BYTES:,} bytes",
        "Schedule name": f"{declaration.MAX_NAME_BYTES} bytes",
        "Limit name": f"{limits._MAX_NAME_LENGTH} characters",
        "Circuit breaker name": f"{breakers._LONGEST_NAME} characters",
        "Release": f"{validation.MAX_RELEASE_LENGTH} characters",
        "Result": f"{payloads.MAX_RESULT_BYTES // 2**20} MB",
        "Cursor": f"{cursors.MAX_CURSOR_BYTES // 2**20} MB",
        "Name of a step or message": f"{MAX_NAME_BYTES} bytes",
        "Result of a step, value of a message": f"{defaults.max_payload_bytes // 2**10} kB",
        "Results that `wait_for_batch` returns": f"{waits.MAX_OUTCOME_BYTES // 2**20} MB",
        "Results and errors of all steps of a job": f"{journal.MAX_BYTES // 2**20} MB",
        "Unread messages of a job": f"{MAX_UNREAD:,}",
        "Steps and waits of a job": f"{journal.MAX_STEPS:,}",
        "Error message": f"{errors.MAX_MESSAGE:,} characters",
        "Traceback": f"{errors.MAX_TRACEBACK:,} characters",
        "Log of an attempt": f"{logs.MAX_ENTRIES} entries, {logs.MAX_CHARACTERS:,} characters",
        "Output of a job": f"{output.MAX_OUTPUT:,} characters",
        "Progress message": f"{progress.MAX_MESSAGE} characters",
        "Jobs in a chunk": f"{CHUNK_SIZES[0]} to {CHUNK_SIZES[-1]}",
        "Period of a breaker or retry budget": f"{breakers.LONGEST_PERIOD.seconds // 60} minutes",
        "Missed runs to catch up on": f"{declaration.MAX_CATCH_UP_LIMIT:,}",
        "Cron expression": f"{expressions._MAX_LENGTH} characters",
        "Times in a schedule's preview": f"{previews.MAX_COUNT:,}",
        "Duration as text": f"{parsing.errors._MAX_TEXT} characters",
        "Reason for an operator's action": f"{reasons._REASON_BYTES:,} bytes",
        "Text to erase": f"{erasure._LONGEST_TEXT:,} characters",
        "Jitter": f"{declaration.LONGEST_JITTER.total_seconds() / 3600:.0f} hours",
        "Weight of a queue": f"{MAX_WEIGHT:,}",
        "Shards": f"{MAX_SHARDS}",
        "Jobs in one `run_jobs()`": f"{MOST_RUNS:,}",
    }
    rows = [line.split(" | ") for line in PAGE.read_text().splitlines() if line.startswith("| ")]

    assert {row[0][2:]: row[1] for row in rows if row[1] != "Limit"} == figures
