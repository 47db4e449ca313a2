"""Right to erasure: remove what the tables of jobs say about one person, and keep the record.

Jobs are found by a tag, by the value of an argument, or by any text in them; encrypted arguments
are decrypted for that, and files are read. Whether a job ran, when and how it ended stays known.
Not reached are the write-ahead log, replicas that lag behind, and backups.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from django.db import connections, models, transaction
from django.db.models import Func, Q, Value
from django.db.models.functions import Cast

from ..conf import get_settings
from ..definitions.encryption import MARK, decrypt_arguments
from ..definitions.payload_files import FILE_MARK, delete_files, files_of, read_files
from ..definitions.payloads import encode
from ..exceptions import (
    EncryptionKeyMissing,
    OperationError,
    StorageUnavailable,
    UndecodablePayload,
)
from ..models import ActiveJob, CompletedJob, CronSchedule
from ..store.administer import erase_attempts, erase_jobs, erase_text
from ..store.execute import JobId
from ..store.hidden_values import bound_on_server
from .actors import require
from .audit import record
from .operations import cancel
from .operations.selection import BATCH, batched
from .tenants import tenants_of, within
from .visibility import require_all_rows

ERASE_JOB: Final = "django_pgjobs.erase_job"

#: Those that the actor is limited to; None for all.
Tenants = frozenset[int] | None

#: Rows that one query examines.
_WINDOW: Final = 10_000

#: A cancelled job may enqueue another one with its arguments: its ``on_failure``.
_ROUNDS: Final = 10

#: Columns that may say something about a person.
_PRIVATE: Final[dict[type[models.Model], tuple[str, ...]]] = {
    ActiveJob: ("payload", "meta", "progress", "idempotency_key", "group_key", "cancel_reason"),
    CompletedJob: (
        "payload",
        "meta",
        "result",
        "idempotency_key",
        "group_key",
        "error_message",
        "log",
    ),
    CronSchedule: ("payload", "name"),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Person:
    """How to find the jobs of a person: any of these is enough.

    Attributes:
        tag: of the jobs, as in ``using(tags=["customer:42"])``.
        arguments: names and values of arguments, as in ``{"customer_id": 42}``.
        text: anywhere in a job, such as a mail address.

    Raises:
        OperationError: none is given, or the text is too short to be of one person only.
    """

    tag: str | None = None
    arguments: Mapping[str, Any] = field(default_factory=dict)
    text: str | None = None

    def __post_init__(self) -> None:
        if self.text is not None and len(self.text) < _SHORTEST_TEXT:
            raise OperationError(
                f"A text of fewer than {_SHORTEST_TEXT} characters would be found in the jobs of "
                "others: name a tag or an argument."
            )
        if not (self.tag or self.arguments or self.text):
            raise OperationError("Say whose data to erase: by a tag, an argument or a text.")


_SHORTEST_TEXT: Final = 4


@dataclass(slots=True, kw_only=True)
class Erasure:
    """What was erased.

    Attributes:
        jobs: finished jobs, and those that were cancelled for it.
        attempts: whose errors were removed.
        schedules: that were deleted.
        entries: of the audit log.
        running: jobs that still run, and were asked to stop. Erase again when they have ended.
        declared: schedules that code declares, so that they cannot be deleted here.
    """

    jobs: int = 0
    attempts: int = 0
    schedules: int = 0
    entries: int = 0
    running: list[JobId] = field(default_factory=list)
    declared: list[str] = field(default_factory=list)


def erase(actor: Any, person: Person, *, reason: str = "") -> Erasure:
    """Remove what the tables of jobs say about a person. Unfinished jobs are cancelled.

    Each batch is committed by itself, unless the caller has opened a transaction. Done twice, it
    does no harm.

    Args:
        actor: a user, or None.
        person: whose data.
        reason: for the audit log. Do not name the person.

    Raises:
        PermissionRequired: the actor may not erase data, or not cancel jobs.
        OperationError: row level security may hide jobs of the person from this process, or the
            storage of large arguments has failed.
    """
    require(actor, ERASE_JOB)
    require_all_rows()
    connection = connections[get_settings().database]
    done = Erasure(running=_cancel_all(actor, person))
    tenants = tenants_of(actor)
    for ids in batched(_find(CompletedJob, person, tenants), BATCH):
        with transaction.atomic(using=connection.alias):
            transaction.on_commit(partial(_delete, _files_of_jobs(ids)), using=connection.alias)
            done.jobs += erase_jobs(connection, ids)
            done.attempts += erase_attempts(connection, ids)
            record(actor, "erase jobs", ids=ids, reason=reason)
    with transaction.atomic(using=connection.alias):
        _delete_schedules(person, tenants, done)
        # What belongs to no single job belongs to no tenant either.
        for text in _texts(person) if tenants is None else ():
            found = erase_text(connection, text)
            done.attempts += found.attempts
            done.entries += found.entries
        if done.schedules or done.entries:
            details = {"schedules": done.schedules, "entries": done.entries}
            record(actor, "erase traces", reason=reason, details=details)
    return done


def count(person: Person) -> int:
    """Return how many jobs and schedules ``erase`` would find.

    Raises:
        OperationError: row level security may hide some from this process.
    """
    require_all_rows()
    return sum(len(_find(model, person, None)) for model in _PRIVATE)


def _cancel_all(actor: Any, person: Person) -> list[JobId]:
    """Cancel the unfinished jobs; return those that still run."""
    found: list[JobId] = []
    for _ in range(_ROUNDS):
        found = _find(ActiveJob, person, tenants_of(actor))
        parts = [cancel(actor, ids, reason="Data is erased.") for ids in batched(found, BATCH)]
        if not any(part.cancelled for part in parts):
            break
    return found


def _files_of_jobs(ids: list[JobId]) -> list[str]:
    payloads = CompletedJob.objects.filter(pk__in=ids).values_list("payload", flat=True)
    return [file.name for payload in payloads for file in files_of(payload).values()]


def _delete(files: list[str]) -> None:
    try:
        delete_files(files)
    except StorageUnavailable as error:
        raise OperationError(
            f"{error} Its job is erased, so pgjobs_sweep will delete it. Erase again for the rest."
        ) from error


def _delete_schedules(person: Person, tenants: Tenants, done: Erasure) -> None:
    rows = CronSchedule.objects.filter(pk__in=_find(CronSchedule, person, tenants))
    done.declared = [row.name for row in rows if row.owner and row.removed_at is None]
    deleted, _ = rows.exclude(name__in=done.declared).delete()
    done.schedules = deleted


def _find(model: type[Any], person: Person, tenants: Tenants) -> list[Any]:
    """Return the ids of all rows that say something about a person, ascending."""
    found: list[Any] = []
    for rows in _windows(within(model.objects.order_by("pk"), tenants)):
        ids = set(rows.filter(_conditions(model, person)).values_list("pk", flat=True))
        opaque = rows.filter(Q(_text__contains=MARK) | Q(_text__contains=FILE_MARK)).only(
            "pk", "payload", "job_name", "tenant_id"
        )
        ids.update(row.pk for row in opaque if row.pk not in ids and _is_about(row, person))
        found += sorted(ids)
    return found


def _windows(rows: models.QuerySet[Any]) -> Iterator[Any]:
    """Yield all rows in parts that one query can examine, with their private columns as text."""
    connection = connections[get_settings().database]
    columns = [Cast(name, models.TextField()) for name in _PRIVATE[rows.model]]
    text = Func(Value(" "), *columns, function="concat_ws", output_field=models.TextField())
    last = 0
    with bound_on_server(connection):
        while ids := list(rows.filter(pk__gt=last).values_list("pk", flat=True)[:_WINDOW]):
            yield rows.filter(pk__gt=last, pk__lte=ids[-1]).annotate(_text=text)
            last = ids[-1]


def _conditions(model: type[Any], person: Person) -> Q:
    conditions = Q(pk__in=[])
    if person.tag and model is not CronSchedule:
        conditions |= Q(meta__tags__contains=[person.tag])
    for name, value in person.arguments.items():
        conditions |= Q(payload__contains={name: value})
    for text in _texts(person):
        conditions |= Q(_text__contains=text)
    return conditions


def _is_about(row: Any, person: Person) -> bool:
    """Return whether the encrypted arguments of a row, or its files, are about a person."""
    if not (person.arguments or person.text):
        return False
    try:
        payload = decrypt_arguments(
            read_files(row.payload), job_name=row.job_name, tenant_id=row.tenant_id
        )
    except StorageUnavailable as error:
        raise OperationError(
            f"Job {row.pk} cannot be searched. {error} Erase again later."
        ) from error
    except (EncryptionKeyMissing, UndecodablePayload):
        return False
    if any(name in payload and payload[name] == value for name, value in person.arguments.items()):
        return True
    return any(text in encode(payload) for text in _texts(person))


def _texts(person: Person) -> set[str]:
    """Return a text as it stands in a column of text, and in one of JSON."""
    return {person.text, encode(person.text)[1:-1]} if person.text else set()
