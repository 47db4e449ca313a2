"""Garbage collection: delete the files of large arguments that no job refers to.

File storage isn't transactional, and job rows disappear in many ways: a rollback, a purge, a
replacement or a dropped partition. With mark and sweep, none of those has to deal with files.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Final

from django.db import Error, connections

from ...conf import get_shards
from ...definitions.files import delete_files, list_files, select_own_files
from ...exceptions import OperationError, StorageUnavailable
from ...models import ActiveJob
from ...store.operations.erasure import list_payload_files
from ...utils.terminal import note_progress
from ..access.visibility import require_all_rows

#: A newer file may belong to a job that isn't committed yet.
_MIN_FILE_AGE: Final = timedelta(days=1)

#: Jobs per statement. A long-running statement would hold back vacuum.
_WINDOW: Final = 10_000

#: The second pass finds a job that moved to a database that had already been read.
_PASSES: Final = 2


@dataclass(frozen=True, slots=True)
class Sweep:
    """Counts of the files that were written before yesterday.

    Attributes:
        used: a job refers to them.
        unused: no job does, so they are deleted.
        foreign: none of our jobs does, but they may be another installation's.
    """

    used: int
    unused: int
    foreign: int = 0


def sweep(*, dry_run: bool = False, all_files: bool = False) -> Sweep:
    """Delete our files from before yesterday that no job in any of ``DATABASES`` refers to.

    With ``dry_run``, only count them. With ``all_files``, treat every file as ours.

    Raises:
        OperationError: the storage failed, or some jobs couldn't be read and nothing was deleted.
    """
    try:
        old = _list_older_than(_MIN_FILE_AGE)
        unused = _select_unused(old)
        deletable = unused if all_files else select_own_files(unused)
        if not dry_run:
            for count, name in enumerate(deletable, 1):
                delete_files([name])
                note_progress("Files deleted", count, len(deletable))
    except StorageUnavailable as error:
        raise OperationError(str(error)) from error
    return Sweep(
        used=len(old) - len(unused), unused=len(deletable), foreign=len(unused - deletable)
    )


def find_expired_files(retention: timedelta) -> set[str]:
    """Return those of the files that ``sweep`` would delete that are older than ``retention``.

    Raises:
        OperationError: some jobs couldn't be read.
        StorageUnavailable: the files couldn't be listed.
    """
    old = _list_older_than(max(retention, _MIN_FILE_AGE))
    # Leave out other installations' files first, so that they never cause a read of all jobs.
    return _select_unused(select_own_files(old))


def _list_older_than(age: timedelta) -> set[str]:
    return list_files(before=(datetime.now(UTC) - age).date())


def _select_unused(names: set[str]) -> set[str]:
    """Return the files that no job in any of ``DATABASES`` refers to."""
    unused = set(names)
    for alias in list(connections) * _PASSES:
        if unused:
            note_progress(f"Reading the jobs in {alias}")
            unused.difference_update(_files_in(alias))
    return unused


def _files_in(alias: str) -> Iterator[str]:
    """Yield the names of the files that the jobs in a database refer to, if it has job tables."""
    connection = connections[alias]
    if connection.vendor != "postgresql":
        return
    try:
        has_jobs = ActiveJob._meta.db_table in connection.introspection.table_names()
        # On a shard, missing tables are an error. They don't prove that the files are unused.
        if not has_jobs and alias not in get_shards():
            return
        require_all_rows(alias)
        after: int | None = 0
        while after is not None:
            page = list_payload_files(connection, after_id=after, limit=_WINDOW)
            yield from page.names
            after = page.last_id
    except Error as error:
        raise OperationError(
            f"No files were deleted, because database {alias!r} can't be read and may have jobs "
            f"that need them. {error}"
        ) from error
