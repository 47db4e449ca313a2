"""Purge finished jobs, and erase their data."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from ..connections.placeholders import bigints
from ..execute import (
    Executor,
    JobId,
    fetch_row,
    fetch_rows,
    fetch_value,
    run,
)
from ..history import read_lifetimes
from .administer import AffectedJob


@dataclass(frozen=True, slots=True)
class UsedFiles:
    """The files that jobs up to ``last_id`` refer to. ``last_id`` is None if no jobs remained."""

    names: list[str]
    last_id: JobId | None


def purge_jobs(connection: Executor, ids: Sequence[JobId]) -> list[AffectedJob]:
    """Delete jobs that are not running."""
    # The jobs' lifetimes are time bounds, which spare the statement from reading every partition.
    params = {"ids": list(ids), **read_lifetimes(connection, ids)}
    return fetch_rows(connection, "administer/purge_jobs", params, AffectedJob)


def list_payload_files(connection: Executor, *, after_id: int, limit: int) -> UsedFiles:
    """Find the argument files of a batch of jobs."""
    params = {"after_id": after_id, "limit": limit}
    return fetch_row(connection, "administer/list_payload_files", params, UsedFiles)


def erase_jobs(connection: Executor, ids: Sequence[JobId]) -> int:
    """Remove potentially personal data from finished jobs."""
    return int(fetch_value(connection, "administer/erase_jobs", {"ids": bigints(ids)}))


def erase_attempts(connection: Executor, ids: Sequence[JobId]) -> int:
    """Remove the errors of jobs' attempts."""
    return int(fetch_value(connection, "administer/erase_attempts", {"ids": bigints(ids)}))


def erase_text(connection: Executor, text: str) -> tuple[int, int]:
    """Remove a string from the records that don't belong to a single job.

    They include the audit log, batch names, the reasons of pauses, and keys. ``text`` is a regular
    expression. Return the number of changed audit log entries, and that of the other records.
    """
    ((entries, records),) = run(connection, "administer/erase_text", {"text": text})
    return entries, records
