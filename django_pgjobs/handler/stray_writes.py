"""Warn when an atomic job or step on another shard writes to the default database.

The ORM doesn't follow a job to its shard. Once a tenant is routed to one, its handlers' writes
commit outside the job's transaction, and each retry repeats them. Some such writes are deliberate,
so this only logs.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final

from django.db import DEFAULT_DB_ALIAS, connections

from ..conf import get_settings
from ..store.connections.execute_wrappers import Execute, as_text

logger = logging.getLogger("django_pgjobs.worker")

_WRITE: Final = re.compile(
    # Some tools put a comment first.
    r"(?:\s|/\*.*?\*/|--[^\n]*\n)*+"
    # With a WITH clause, a write follows a parenthesis. The UPDATE of FOR UPDATE doesn't.
    r"(?:with\b.*?[()]\s*)?(?:insert|update|delete|merge)\s",
    re.IGNORECASE | re.DOTALL,
)

#: The names of the jobs that this process has warned of.
_warned: Final[set[str]] = set()


@contextmanager
def warning_of_stray_writes(job_name: str, shard: str) -> Iterator[None]:
    """Watch this thread's queries during a block that is in a transaction on ``shard``."""
    if shard == DEFAULT_DB_ALIAS or not get_settings().shards or job_name in _warned:
        yield
        return
    connection = connections[DEFAULT_DB_ALIAS]

    def watch(
        execute: Execute, sql: Any, params: Any, many: bool, context: Mapping[str, Any]
    ) -> Any:
        result = execute(sql, params, many, context)
        is_postgresql = connection.vendor == "postgresql"
        if _WRITE.match(as_text(connection.connection, sql) if is_postgresql else str(sql)):
            _warn_once(job_name, shard)
        return result

    # Not execute_wrapper(), which pops the last wrapper: a library may append one on connecting.
    wrappers = connection.execute_wrappers
    try:
        wrappers.insert(0, watch)
        yield
    finally:
        wrappers[:] = [wrapper for wrapper in wrappers if wrapper is not watch]


def _warn_once(job_name: str, shard: str) -> None:
    if job_name in _warned:
        return
    _warned.add(job_name)
    logger.warning(
        "The job %s wrote to the database 'default', but atomic=True only covers its shard, %r. "
        "A failure doesn't roll that write back, and a retry repeats it. Unless that is intended, "
        "write with using(context.database).",
        job_name,
        shard,
    )
