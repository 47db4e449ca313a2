"""Name the copies of jobs' data that an erasure can't search."""

from __future__ import annotations

import re
from typing import Final

from ...conf import get_connection
from ...definitions.registry import registry

#: An attribute of a Celery task's handler: a function that returns its ``result_backend``.
RESULT_BACKEND: Final = "result_backend"

#: The name of a history partition that was detached for archiving. See the statement name_archive.
_ARCHIVE: Final = re.compile(r"(jobs_completed|job_attempts)_\w+_archived\d*")


def list_unsearched_places() -> list[str]:
    """Return this shard's archived partitions, and Celery's result backend unless it is ours."""
    tables = filter(_ARCHIVE.fullmatch, get_connection().introspection.table_names())
    registry.discover()
    backends = set()
    for job in registry:
        # Only the handlers of Celery tasks have the attribute.
        if read_backend := getattr(job.function, RESULT_BACKEND, None):
            backends.add(read_backend())
    # Report only the scheme of a backend's URL, because the rest may have a password.
    kinds = {str(backend).partition("://")[0] for backend in backends if backend} - {"disabled"}
    return [
        *(f"Celery result backend {kind}" for kind in sorted(kinds) if "pgjobs" not in kind),
        *(f"table {name}" for name in tables),
    ]
