"""Mark and sweep: delete the files of large arguments that no job refers to.

A storage has no transactions, and rows go in many ways: by a rollback, a purge, a replacement, or
with a whole partition. None of these has to think of files.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Final

from django.db import Error, connections

from ..conf import get_shards
from ..definitions.arguments.files import delete_files, list_files
from ..exceptions import OperationError, StorageUnavailable
from ..models import ActiveJob
from ..store.administer import list_payload_files
from .visibility import require_all_rows

#: A younger file may be that of a job which is not committed yet.
_GRACE: Final = timedelta(days=1)

#: Jobs of one statement: a long one would hold back vacuum.
_WINDOW: Final = 10_000

#: A job that moves to a database which was read already is found in the second pass.
_PASSES: Final = 2


@dataclass(frozen=True, slots=True)
class Sweep:
    """What was found among the files from before yesterday.

    Attributes:
        used: files that a job refers to.
        unused: the others.
    """

    used: int
    unused: int


def sweep(*, dry_run: bool = False) -> Sweep:
    """Delete the files from before yesterday that no job refers to, in any of ``DATABASES``.

    Args:
        dry_run: only count them.

    Raises:
        OperationError: the storage has failed; or not all jobs could be read, and nothing was
            deleted.
    """
    try:
        old = list_files(before=(datetime.now(UTC) - _GRACE).date())
        unused = set(old)
        for alias in list(connections) * _PASSES:
            if unused:
                unused.difference_update(_files_in(alias))
        if not dry_run:
            delete_files(unused)
    except StorageUnavailable as error:
        raise OperationError(str(error)) from error
    return Sweep(used=len(old) - len(unused), unused=len(unused))


def _files_in(alias: str) -> Iterator[str]:
    """Yield the names of the files that the jobs of a database refer to, if it has jobs."""
    connection = connections[alias]
    if connection.vendor != "postgresql":
        return
    try:
        has_jobs = ActiveJob._meta.db_table in connection.introspection.table_names()
        # Where the tables must be, their absence is an error, and no proof that files are unused.
        if not has_jobs and alias not in get_shards():
            return
        require_all_rows(alias)
        after: int | None = 0
        while after is not None:
            found = list_payload_files(connection, after_id=after, limit=_WINDOW)
            yield from found.names
            after = found.last_id
    except Error as error:
        raise OperationError(
            f"No file was deleted: the database {alias!r} may have jobs that need them, and "
            f"cannot be read. {error}"
        ) from error
