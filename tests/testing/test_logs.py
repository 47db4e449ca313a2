"""What handlers log is kept with their attempts."""

from __future__ import annotations

import asyncio
import logging

import pytest
from django.test import override_settings

from django_pgjobs import ChunkedJob
from django_pgjobs.handler.logs import MAX_CHARACTERS, MAX_ENTRIES
from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt
from django_pgjobs.testing import run_jobs
from tests.suite_settings import base_settings

pytestmark = pytest.mark.django_db

logger = logging.getLogger("shop.stock")


def failing(declare, **options):
    @declare(**options)
    def count(*, lines: int) -> None:
        for line in range(lines):
            logger.warning("line %s", line)
        raise ConnectionError

    return count


def test_the_log_of_a_failed_attempt_is_kept(declare):
    failing(declare).enqueue(lines=2)

    run_jobs(raise_errors=False)

    first, second = JobAttempt.objects.get().log.splitlines()
    assert first.endswith(" WARNING shop.stock: line 0")
    assert second.endswith(" WARNING shop.stock: line 1")


def test_a_warning_still_reaches_stderr_if_logging_is_not_configured(declare, capsys):
    failing(declare).enqueue(lines=1)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(logging.getLogger(), "handlers", [])
        run_jobs(raise_errors=False)

    assert "line 0" in capsys.readouterr().err


def test_concurrent_async_handlers_have_separate_logs(declare):
    @declare
    async def count(*, number: int) -> None:
        await asyncio.to_thread(logger.warning, "number %s", number)
        raise ConnectionError

    jobs = [count.enqueue(number=number) for number in range(2)]
    logger.warning("of no job")

    run_jobs(raise_errors=False)

    logs = [JobAttempt.objects.get(job_id=job.id).log for job in jobs]
    assert [log.rpartition(": ")[2] for log in logs] == ["number 0", "number 1"]


@pytest.mark.parametrize(
    ("setting", "option", "is_kept"),
    [
        ("failed", None, False),
        ("all", None, True),
        ("failed", "all", True),
        ("all", "none", False),
    ],
)
def test_the_log_of_a_success_is_kept_if_configured(declare, setting, option, is_kept):
    @declare(keep_logs=option)
    def count() -> None:
        logger.warning("done")

    count.enqueue()

    with override_settings(PGJOBS=base_settings() | {"KEEP_LOGS": setting}):
        run_jobs()

    job = CompletedJob.objects.get()
    assert (job.log is not None) is is_kept
    (attempt,) = ActiveJob.objects.history_of(job.id).attempts
    assert attempt.log == job.log


def test_nothing_is_written_where_logs_are_not_kept(declare):
    failing(declare, keep_logs="none").enqueue(lines=2)

    run_jobs(raise_errors=False)

    assert JobAttempt.objects.get().log is None


@pytest.mark.slow
def test_a_long_log_keeps_its_end(declare):
    failing(declare).enqueue(lines=10 * MAX_ENTRIES)

    run_jobs(raise_errors=False)

    note, *lines = JobAttempt.objects.get().log.splitlines()
    assert note == f"… {9 * MAX_ENTRIES} earlier …"
    assert len(lines) == MAX_ENTRIES
    assert lines[-1].endswith(f"line {10 * MAX_ENTRIES - 1}")


def test_a_log_of_long_entries_has_a_bound_too(declare):
    @declare
    def count() -> None:
        for _ in range(5):
            logger.warning("x" * MAX_CHARACTERS * 2)
        logger.warning("%s \x00 %s", "no", "NUL")
        raise ConnectionError

    count.enqueue()

    run_jobs(raise_errors=False)

    log = JobAttempt.objects.get().log
    assert len(log) < MAX_CHARACTERS + 100
    assert log.endswith("no \\x00 NUL")


def test_the_jobs_of_a_chunk_share_their_log(declare):
    @declare(chunk=5, max_attempts=1)
    def count(jobs: list[ChunkedJob]) -> None:
        logger.warning("%s jobs", len(jobs))
        raise ConnectionError

    count.enqueue()
    count.enqueue()

    run_jobs(raise_errors=False)

    assert [log[-6:] for log in JobAttempt.objects.values_list("log", flat=True)] == ["2 jobs"] * 2
