"""The places that hold a job's data, for erasure, encryption and retention.

Each ``DataLocation`` is a table, with its columns that may hold personal data. An *erasure*
removes one person's data from all of them, and a key rotation encrypts the encrypted ones again.

A test fails for a column of text, JSON or bytes that is neither listed here nor known to hold only
names. Outside the database, there are only the files that a payload refers to.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Any, Final, NamedTuple

from django.apps import apps

#: A key that looks like the name of a field. An erasure matches it only as a whole.
FIELD_NAME: Final = r"\$?[a-z_][A-Za-z_]*"

#: What an erasure stores in place of a result: see ``not_stored_reason``.
ERASED_RESULT: Final = {"$unkept": "It was erased."}


class TableRelation(Enum):
    """How a table's rows relate to jobs, which decides what removes their data."""

    #: A job or a schedule. An erasure searches it, and then clears or deletes it.
    OWNER = auto()
    #: Searched and cleared with the job in its ``job_id``, and partitioned like the history.
    ATTEMPT = auto()
    #: Searched with the job in its ``job_id``, and deleted by its erasure, purge or retention.
    PART = auto()
    #: A copy of a job's keys while it waits or runs. ``erase_jobs`` deletes it.
    GATE = auto()
    #: It can outlive the job. ``erase_text`` removes it.
    TRACE = auto()
    #: An operator's setting for a key, which never expires. ``erase_overrides`` deletes it.
    OVERRIDE = auto()
    #: Serialized by Celery. An erasure decodes it, and ``result_expires`` is its retention.
    CELERY = auto()
    #: The maintenance process deletes it within minutes.
    TRANSIENT = auto()


OWNER, ATTEMPT, PART, GATE, TRACE, OVERRIDE, CELERY, TRANSIENT = TableRelation


class DataLocation(NamedTuple):
    """A table's columns that may hold personal data.

    Attributes:
        plain: the columns that are never encrypted.
        encrypted: the columns that may be encrypted, which a key rotation rewrites.
    """

    table: str
    kind: TableRelation
    plain: tuple[str, ...] = ()
    encrypted: tuple[str, ...] = ()

    @property
    def model(self) -> type[Any]:
        """The model of the table."""
        metas = (model._meta for model in apps.get_app_config("django_pgjobs").get_models())
        return next(meta.model for meta in metas if meta.db_table == self.table and not meta.proxy)

    @property
    def columns(self) -> tuple[str, ...]:
        """All columns that may hold personal data, whether encrypted or not."""
        return self.plain + self.encrypted


_LABELS: Final = ("meta", "idempotency_key", "group_key")

#: Values are copied only from earlier tables in this list to later ones. So a key rotation that
#: follows this order misses no value that moves while it runs.
DATA_LOCATIONS: Final = (
    DataLocation("cron_schedules", OWNER, ("name",), encrypted=("payload",)),
    DataLocation(
        "jobs_active",
        OWNER,
        (*_LABELS, "held_by", "cancel_reason", "progress", "inspection"),
        encrypted=("payload",),
    ),
    DataLocation("job_cursors", PART, encrypted=("cursor",)),
    DataLocation(
        "jobs_completed",
        OWNER,
        (*_LABELS, "cause_gate", "error_message"),
        encrypted=("payload", "result", "log"),
    ),
    DataLocation("job_attempts", ATTEMPT, ("error_message", "traceback"), encrypted=("log",)),
    DataLocation(
        "pgjobs_steps", PART, ("name", "topics", "message"), encrypted=("result", "error")
    ),
    DataLocation("pgjobs_messages", PART, ("name", "topic", "key"), encrypted=("payload",)),
    DataLocation("pgjobs_output", PART, encrypted=("text",)),
    DataLocation("job_places", GATE, ("gate",)),
    DataLocation("job_seats", GATE, ("gate",)),
    DataLocation("pgjobs_tickets", GATE, ("gate",)),
    DataLocation("pgjobs_reservations", GATE, ("waits_for", "costs")),
    DataLocation("job_dependencies", TRACE, encrypted=("result",)),
    DataLocation("pgjobs_batch_outcomes", TRACE, encrypted=("result",)),
    DataLocation("job_batches", TRACE, ("name",)),
    DataLocation("job_keys", TRACE, ("idempotency_key",)),
    DataLocation("limit_uses", TRACE, ("gate",)),
    DataLocation("breakers", TRACE, ("name", "reason")),
    DataLocation("outcome_counts", TRACE, ("subject",)),
    DataLocation("pgjobs_gate_changes", TRACE, ("gate",)),
    DataLocation("admin_audit_log", TRACE, ("subject", "reason", "details")),
    DataLocation("bulk_acts", TRACE, ("reason",)),
    DataLocation("queue_config", TRACE, ("pause_reason",)),
    DataLocation("pgjobs_job_pauses", TRACE, ("pause_reason",)),
    DataLocation("pgjobs_alerts", TRACE, ("state",)),
    DataLocation("database_state", TRACE, ("facts",)),
    DataLocation("pgjobs_limit_overrides", OVERRIDE, ("gate",)),
    DataLocation("pgjobs_celery_results", CELERY, encrypted=("result",)),
    DataLocation("pgjobs_celery_chord_parts", CELERY, encrypted=("result",)),
    DataLocation("pgjobs_celery_bus", TRANSIENT, ("payload",)),
)


def locations_by_kind(*kinds: TableRelation) -> list[DataLocation]:
    """Return the locations whose tables relate to jobs in one of these ways."""
    return [location for location in DATA_LOCATIONS if location.kind in kinds]


def location_for_table(table: str) -> DataLocation:
    """Return a table's location."""
    return next(location for location in DATA_LOCATIONS if location.table == table)
