"""The stored options of each job name, for enqueueing without the job's code."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass

from .execute import Executor, execute, fetch_rows


@dataclass(frozen=True, slots=True)
class Declaration:
    """A row of ``pgjobs_declarations``. An option that is None doesn't apply.

    Attributes:
        unique_for: an interval, as text.
        key_defaults: the handler's defaults for the arguments in the two keys, as JSON.
    """

    job_name: str
    queue_name: str | None = None
    priority: int | None = None
    max_attempts: int | None = None
    payload_version: int | None = None
    unique_for: str | None = None
    unique_by: Sequence[str] | None = None
    group_by: Sequence[str] | None = None
    key_defaults: str = "{}"


def store_declarations(connection: Executor, declarations: Iterable[Declaration]) -> None:
    """Store what the code declares. See sql/enqueue/store_declarations.sql."""
    rows = [asdict(one) | {"key_defaults": json.loads(one.key_defaults)} for one in declarations]
    execute(connection, "enqueue/store_declarations", {"declarations": json.dumps(rows)})


def find_declaration(connection: Executor, job_name: str) -> Declaration | None:
    """Return the stored options of a job name. See sql/enqueue/find_declaration.sql."""
    rows = fetch_rows(connection, "enqueue/find_declaration", {"job_name": job_name}, Declaration)
    return rows[0] if rows else None
