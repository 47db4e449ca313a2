"""The columns of ``jobs_active`` and ``jobs_completed``, and when each of them is copied.

A job's values are copied many times: into its row, into a claim, into the history, and back by a
redrive. Each of these copies is a *path*, and ``COLUMNS`` says which paths carry each column. For
example, ``created_at`` has the path ``KEPT``, so it is copied to the history when the job ends.

Statements take their column lists from here: ``job.@KEPT`` is ``job.id, job.job_name, …``.
A statement spells out only the columns that it computes.
"""

from __future__ import annotations

from enum import Flag, auto
from functools import cache
from typing import Final, NamedTuple


class CopyPath(Flag):
    """A step in a job's life that copies some of its columns unchanged."""

    #: From ``using()``, or else from ``@job``, to the ``NewJob``.
    DECLARED = auto()
    #: From a ``NewJob`` to its row, by every insert. Not for a new column: producers would need
    #: the migration and new grants before they could enqueue any job.
    ENQUEUED = auto()
    #: From a ``NewJob`` to its row, by a statement in ``link_jobs``, only for jobs that set it.
    LINKED = auto()
    #: From a schedule's ``Firing`` to the row of its job.
    FIRED = auto()
    #: From the row to a ``ClaimedJob``, whose fields are in the order of this list.
    CLAIMED = auto()
    #: From the ``ClaimedJob`` to the handler's ``JobContext``.
    CONTEXT = auto()
    #: From ``jobs_active`` to the history, however the job ends.
    KEPT = auto()
    #: From the history back to ``jobs_active``.
    REDRIVEN = auto()
    #: To ``jobs_active`` on another shard. The history moves with all its columns.
    MOVED = auto()
    #: From a job to its clone.
    CLONED = auto()
    #: From a job to its ``on_failure`` hook. ``pgjobs_after_end`` spells these out.
    INHERITED = auto()


# Short names for the table below. Iterating over a Flag yields its members in order.
DECLARED, ENQUEUED, LINKED, FIRED, CLAIMED, CONTEXT, KEPT, REDRIVEN, MOVED, CLONED, INHERITED = (
    CopyPath
)

#: The job has the same value wherever its row is.
LASTING: Final = KEPT | REDRIVEN | MOVED
#: The producer sets the value, and the worker reads it.
GIVEN: Final = ENQUEUED | CLAIMED | LASTING
#: An option of both ``@job`` and ``using()``. It is also either ``ENQUEUED`` or ``LINKED``.
OPTION: Final = DECLARED | FIRED | CLAIMED | CONTEXT | LASTING


class Column(NamedTuple):
    """A column of one or both job tables.

    Attributes:
        paths: the paths that copy the column.
        option: the argument of ``using()`` that is stored in the column unchanged.
        is_name: the column holds text that the code chooses, never personal data.
    """

    name: str
    type: str
    paths: CopyPath = CopyPath(0)
    option: str = ""
    is_name: bool = False

    @property
    def field(self) -> str:
        """Its name in ``NewJob``, ``Firing`` and ``JobContext``, and as a parameter."""
        return self.option if DECLARED in self.paths else self.name

    @property
    def is_private(self) -> bool:
        """True if it may hold personal data."""
        return self.type in {"text", "jsonb"} and not self.is_name


COLUMNS: Final = (
    Column("id", "bigint", CLAIMED | LASTING),
    Column("job_name", "text", GIVEN, is_name=True),
    Column("tenant_id", "bigint", GIVEN | CONTEXT | CLONED | INHERITED, option="tenant"),
    Column("queue_name", "text", OPTION | ENQUEUED | CLONED, option="queue", is_name=True),
    Column("priority", "smallint", OPTION | ENQUEUED | CLONED, option="priority"),
    Column("claim_order", "bigint", CLAIMED),
    Column("fence_token", "bigint", CLAIMED | KEPT),
    Column("attempt", "integer", CLAIMED | CONTEXT | KEPT | MOVED),
    # Not cloned: a rename or a worker may have overwritten the number that was asked for.
    Column("max_attempts", "integer", OPTION | ENQUEUED, option="max_attempts"),
    Column("claims", "integer", CLAIMED | CONTEXT | LASTING),
    Column("payload", "jsonb", GIVEN),
    Column("payload_version", "smallint", GIVEN | CONTEXT),
    # A redrive, a clone and a hook each copy only some keys of meta.
    Column("meta", "jsonb", ENQUEUED | FIRED | CLAIMED | KEPT | MOVED),
    Column("losses", "smallint", CLAIMED | MOVED),
    Column("group_key", "text", GIVEN | FIRED | CLONED, option="group"),
    # A redrive and a move first check that the key is free.
    Column("idempotency_key", "text", ENQUEUED | FIRED | KEPT, option="unique_key"),
    Column("batch_id", "bigint", LINKED | LASTING, option="batch"),
    Column("created_at", "timestamptz", LASTING),
    Column("scheduled_at", "timestamptz", KEPT | MOVED),
    Column("expires_at", "timestamptz", KEPT | MOVED),
    Column("started_at", "timestamptz", KEPT | MOVED),
    Column("generation", "integer", KEPT | MOVED),
    Column("locked_by", "text", KEPT, is_name=True),
    Column("locked_at", "timestamptz", KEPT),
    Column("priority_worth", "bigint", MOVED),
    Column("cancel_reason", "text", MOVED),
    Column("held_cost", "integer", MOVED),
    Column("advanced_at", "timestamptz", MOVED),
    # Where the job is in its queue, which each path decides again.
    Column("status", "job_status"),
    Column("epoch", "bigint"),
    Column("held_by", "text"),
    # Only for one attempt.
    Column("lease_expires", "timestamptz"),
    Column("cancel_requested", "boolean"),
    Column("cancel_end_reason", "text", is_name=True),
    Column("cancel_cause_id", "bigint"),
    Column("is_probe", "boolean"),
    Column("progress", "jsonb"),
    Column("baseline", "double precision"),
    Column("baseline_at", "timestamptz"),
    Column("inspect_until", "timestamptz"),
    Column("inspection", "jsonb"),
    # Only in the history.
    Column("completed_at", "timestamptz"),
    Column("error_class", "text", is_name=True),
    Column("error_message", "text"),
    Column("fingerprint", "text", is_name=True),
    Column("result", "jsonb"),
    Column("log", "text"),
    Column("end_reason", "text", is_name=True),
    Column("cause_id", "bigint"),
    Column("cause_gate", "text"),
)


@cache
def carried_columns(path: CopyPath) -> tuple[Column, ...]:
    """Return the columns that a path carries."""
    return tuple(column for column in COLUMNS if path in column.paths)


@cache
def carried_fields(path: CopyPath) -> tuple[str, ...]:
    """Return the ``field`` of each column that a path carries."""
    return tuple(column.field for column in carried_columns(path))
