"""Right to erasure: remove what the tables of jobs say about one person, and keep the record.

Jobs are found by a tag, by the value of an argument, or by any text in them; encrypted arguments
are decrypted for that, and files are read. Whether a job ran, when and how it ended stays known.
Not reached are the write-ahead log, replicas that lag behind, and backups.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from django.db import connections, models, transaction
from django.db.models import Exists, Func, OuterRef, Q, Value
from django.db.models.functions import Cast

from ..conf import get_settings
from ..definitions.arguments.encryption import CIPHERTEXT, MARK, decrypt_arguments
from ..definitions.arguments.files import FILE_MARK, delete_files, files_of, read_files
from ..definitions.arguments.payloads import encode, encode_value, stored_forms
from ..exceptions import (
    EncryptionKeyMissing,
    InvalidPayload,
    OperationError,
    StorageUnavailable,
    UndecodablePayload,
)
from ..models import ActiveJob, CompletedJob, CronSchedule, JobAttempt
from ..models.cursors import JobCursor
from ..store.administer import erase_attempts, erase_jobs, erase_text
from ..store.connections.hidden_values import bound_on_server
from ..store.execute import JobId
from ..store.gates.hooks import find_hook_jobs
from .actors import require
from .all_shards import on_all_shards
from .audit import record
from .operations import cancel
from .operations.reasons import check_reason
from .operations.selection import BATCH, batched
from .tenants import tenants_of, within
from .visibility import require_all_rows

ERASE_JOB: Final = "django_pgjobs.erase_job"

#: Those that the actor is limited to; None for all.
Tenants = frozenset[int] | None

#: Rows that one query examines.
_WINDOW: Final = 10_000

#: Where a task of ``django.tasks`` has its keyword arguments.
_OF_TASK: Final = "kwargs"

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
    JobAttempt: ("error_message", "traceback", "log"),
    JobCursor: ("cursor",),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Person:
    """How to find the jobs of a person: any of these is enough.

    Attributes:
        tag: of the jobs, as in ``using(tags=["customer:42"])``.
        arguments: names and values of arguments, as in ``{"customer_id": 42}``. A text also
            finds the number, UUID or date that is written like it.
        text: anywhere in a job, such as a mail address; in upper or lower case.

    Raises:
        OperationError: none is given, one cannot be in a job, or the text is too short to be of
            one person only.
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
        try:
            for name in ("tag", "text"):
                encode_value(getattr(self, name), name)
            encode_value(dict(self.arguments), "arguments")
        except InvalidPayload as error:
            raise OperationError(f"No job can have that. {error}") from None


_SHORTEST_TEXT: Final = 4


@dataclass(slots=True, kw_only=True)
class Erasure:
    """Result of an erasure.

    Attributes:
        jobs: finished jobs, and those that were cancelled for it.
        attempts: whose errors were removed.
        schedules: that were deleted.
        entries: of the audit log.
        running: jobs that still run, and were asked to stop. Erase again when they have ended.
        declared: schedules that code declares, so that they cannot be deleted here.
        unreadable: jobs and schedules whose encrypted arguments could not be searched, as in
            "job 7". Erase again where their key is.
    """

    jobs: int = 0
    attempts: int = 0
    schedules: int = 0
    entries: int = 0
    running: list[JobId] = field(default_factory=list)
    declared: list[str] = field(default_factory=list)
    unreadable: list[str] = field(default_factory=list)


@on_all_shards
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
        OperationError: row level security may hide jobs of the person from this process, the
            storage of large arguments has failed, or the reason is no text.
    """
    require(actor, ERASE_JOB)
    check_reason(reason)
    require_all_rows()
    connection = connections[get_settings().database]
    tenants = tenants_of(actor)
    search = _Search(person, tenants)
    done = Erasure()
    ids = search.find(ActiveJob)
    # Before the history is searched, which takes long: none of them is to begin meanwhile.
    _cancel_with_hooks(actor, ids)
    ids = _cancel_with_hooks(actor, {*ids, *search.find(CompletedJob)})
    for part in batched(ids, BATCH):
        # In this order a job that ends meanwhile is reported or erased, and never missed.
        done.running += _unfinished(part)
        _erase_finished(actor, part, reason, done)
    with transaction.atomic(using=connection.alias):
        _delete_schedules(search.find(CronSchedule), done)
        # What belongs to no single job belongs to no tenant either.
        texts = _texts(person) if tenants is None else set()
        done.entries = sum(erase_text(connection, text) for text in texts)
        if done.schedules or texts:
            details = {"schedules": done.schedules, "entries": done.entries}
            record(actor, "erase traces", tenants=tenants, reason=reason, details=details)
    done.unreadable = sorted(search.unreadable)
    return done


@on_all_shards
def count(person: Person) -> int:
    """Return how many jobs and schedules ``erase`` would find.

    Raises:
        OperationError: row level security may hide some from this process.
    """
    require_all_rows()
    search = _Search(person, None)
    jobs = {*search.find(ActiveJob), *search.find(CompletedJob)}
    hooks = find_hook_jobs(connections[get_settings().database], jobs)
    return len({*jobs, *hooks}) + len(search.find(CronSchedule))


def _cancel_with_hooks(actor: Any, ids: Iterable[JobId]) -> list[JobId]:
    """Cancel jobs, and those that got their arguments by ``on_failure``; return all their ids."""
    found: set[JobId] = set()
    while new := set(ids) - found:
        found |= new
        for part in batched(sorted(new), BATCH):
            if unfinished := _unfinished(part):
                cancel(actor, unfinished, reason="Data is erased.")
        ids = find_hook_jobs(connections[get_settings().database], new)
    return sorted(found)


def _unfinished(ids: list[JobId]) -> list[Any]:
    return sorted(ActiveJob.objects.filter(pk__in=ids).values_list("pk", flat=True))


def _erase_finished(actor: Any, ids: list[JobId], reason: str, done: Erasure) -> None:
    connection = connections[get_settings().database]
    with transaction.atomic(using=connection.alias):
        tenants = dict(CompletedJob.objects.filter(pk__in=ids).values_list("pk", "tenant_id"))
        finished = [job_id for job_id in ids if job_id in tenants]
        if finished:
            transaction.on_commit(
                partial(_delete, _files_of_jobs(finished)), using=connection.alias
            )
            done.jobs += erase_jobs(connection, finished)
            done.attempts += erase_attempts(connection, finished)
            record(actor, "erase jobs", ids=finished, tenants={*tenants.values()}, reason=reason)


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


def _delete_schedules(ids: list[int], done: Erasure) -> None:
    rows = CronSchedule.objects.filter(pk__in=ids)
    declared = {row.pk: row.name for row in rows if row.owner and row.removed_at is None}
    done.declared = list(declared.values())
    done.schedules, _ = rows.exclude(pk__in=declared).delete()


@dataclass(slots=True)
class _Search:
    """Full scan for a person, which notes the rows that it could not decrypt."""

    person: Person
    tenants: Tenants
    unreadable: set[str] = field(default_factory=set)

    def find(self, model: type[Any]) -> list[Any]:
        """Return the ids of all rows that say something about the person, ascending."""
        found: set[Any] = set()
        with bound_on_server(connections[get_settings().database]):
            for rows in _windows(within(model.objects.order_by("pk"), self.tenants)):
                found.update(rows.filter(self._conditions(model)).values_list("pk", flat=True))
                if self.person.arguments or self.person.text:
                    opaque = rows.filter(Q(_text__contains=MARK) | Q(_text__contains=FILE_MARK))
                    for row in opaque.only("payload", "job_name", "tenant_id"):
                        if row.pk not in found and self._is_about(row):
                            found.add(row.pk)
        return sorted(found)

    def _conditions(self, model: type[Any]) -> Q:
        conditions = Q(pk__in=[])
        is_job = model is not CronSchedule
        if self.person.tag and is_job:
            conditions |= Q(meta__tags__contains=[self.person.tag])
        for name, value in _arguments(self.person):
            conditions |= Q(payload__contains={name: value})
            conditions |= Q(payload__contains={_OF_TASK: {name: value}})
        for text in _texts(self.person):
            conditions |= Q(_text__icontains=text)
            for part in (JobAttempt, JobCursor) if is_job else ():
                parts = _with_text(part.objects.filter(job_id=OuterRef("pk")))
                conditions |= Q(Exists(parts.filter(_text__icontains=text)))
        return conditions

    def _is_about(self, row: Any) -> bool:
        """Return whether the encrypted arguments of a row, or its files, are about the person."""
        try:
            payload = decrypt_arguments(
                read_files(row.payload), job_name=row.job_name, tenant_id=row.tenant_id
            )
        except StorageUnavailable as error:
            raise OperationError(
                f"Job {row.pk} cannot be searched. {error} Erase again later."
            ) from error
        except (EncryptionKeyMissing, UndecodablePayload):
            kind = "schedule" if isinstance(row, CronSchedule) else "job"
            self.unreadable.add(f"{kind} {row.pk}")
            return False
        if any(_has_argument(payload, *argument) for argument in _arguments(self.person)):
            return True
        return any(text.lower() in encode(payload).lower() for text in _texts(self.person))


def _windows(rows: models.QuerySet[Any]) -> Iterator[Any]:
    """Yield all rows in parts that one query can examine."""
    last = 0
    while ids := list(rows.filter(pk__gt=last).values_list("pk", flat=True)[:_WINDOW]):
        yield _with_text(rows.filter(pk__gt=last, pk__lte=ids[-1]))
        last = ids[-1]


def _with_text(rows: models.QuerySet[Any]) -> Any:
    """Return rows with their private columns as ``_text``."""
    kind: Any = models.TextField()
    columns = [Cast(name, kind) for name in _PRIVATE[rows.model]]
    text = Func(Value(" "), *columns, function="concat_ws", output_field=kind)
    # Among thousands of ciphertexts, one has any short name in it.
    removal = (Value(CIPHERTEXT), Value(""), Value("g"))
    return rows.alias(_text=Func(text, *removal, function="regexp_replace", output_field=kind))


def _arguments(person: Person) -> Iterator[tuple[str, Any]]:
    """Yield names and values of arguments, in each form in which they may be stored."""
    for name, value in person.arguments.items():
        if isinstance(value, str):
            yield from ((name, form) for form in stored_forms(value))
        else:
            yield name, json.loads(encode_value(value, name))
            yield name, str(value)


def _has_argument(payload: Any, name: str, value: Any) -> bool:
    if not isinstance(payload, dict):
        return False
    return (name, value) in payload.items() or _has_argument(payload.get(_OF_TASK), name, value)


def _texts(person: Person) -> set[str]:
    """Return a text as it stands in a column of text, and in one of JSON."""
    return {person.text, encode(person.text)[1:-1]} if person.text else set()
