"""Right to erasure: remove one person's data from the job tables, but keep the job records.

Jobs are found by tag, by argument value or by any text in them. The search decrypts encrypted
arguments and reads argument files. Whether and when a job ran, and its outcome, are kept. Erasure
doesn't reach the write-ahead log, lagging replicas or backups.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import Any, Final

from django.db import connections, models, transaction
from django.db.models import Exists, F, Func, OuterRef, Q, Value
from django.db.models.fields.json import KeyTransform
from django.db.models.functions import Cast

from ..conf import get_settings
from ..definitions.arguments.encryption import CIPHERTEXT, MARK, decrypt_arguments
from ..definitions.arguments.files import FILE_MARK, delete_files, files_of, read_files
from ..definitions.arguments.payloads import encode, encode_value
from ..definitions.steps.values import Owner
from ..exceptions import (
    EncryptionKeyMissing,
    InvalidPayload,
    OperationError,
    StorageUnavailable,
    UndecodablePayload,
)
from ..models import ActiveJob, CompletedJob, CronSchedule, JobAttempt
from ..models.cursors import JobCursor
from ..models.steps import VALUE_COLUMNS, JobMessage, JobStep
from ..store.administer import erase_attempts, erase_jobs, erase_text
from ..store.connections.hidden_values import bound_on_server
from ..store.execute import JobId
from ..terminal import count_for_progress, note_progress
from .actors import Actor, require
from .all_shards import on_all_shards
from .audit import record
from .erased_tasks import REASON, find_erasable_hooks, keeping_outlines
from .operations import cancel
from .operations.reasons import check_reason
from .operations.selection import BATCH, batched
from .spellings import Spellings, spell_uuids
from .tenants import tenants_of, within
from .visibility import require_all_rows

ERASE_JOB: Final = "django_pgjobs.erase_job"

#: The actor's tenant scope; None for all tenants.
Tenants = frozenset[int] | None

#: The number of rows that one query examines.
_WINDOW: Final = 10_000

#: The payload key under which a ``django.tasks`` task stores its keyword arguments.
_TASK_KWARGS: Final = "kwargs"

#: The columns that may contain personal data.
_PRIVATE: Final[dict[type[models.Model], tuple[str, ...]]] = {
    ActiveJob: (
        "payload",
        "meta",
        "progress",
        "idempotency_key",
        "group_key",
        "cancel_reason",
        "inspection",
    ),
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
    JobStep: ("name", "result"),
    JobMessage: ("name", "payload"),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Person:
    """Identifies a person's jobs. A job matches if any one of the attributes does.

    Attributes:
        tag: a job tag, as in ``using(tags=["customer:42"])``.
        arguments: argument names and values, as in ``{"customer_id": 42}``. A number, UUID,
            date, time or email address matches in any ordinary spelling.
        text: case-insensitive text anywhere in a job, such as an email address.

    Raises:
        OperationError: no attribute is given, a value can't occur in a job, or the text is too
            short to identify one person.
    """

    tag: str | None = None
    arguments: Mapping[str, Any] = field(default_factory=dict)
    text: str | None = None

    def __post_init__(self) -> None:
        if self.text is not None and len(self.text) < _SHORTEST_TEXT:
            raise OperationError(
                f"The text must have at least {_SHORTEST_TEXT} characters, or it would match "
                "other people's jobs. Use a tag or an argument instead."
            )
        if not (self.tag or self.arguments or self.text):
            raise OperationError("Specify whose data to erase with a tag, an argument or a text.")
        try:
            for name in ("tag", "text"):
                encode_value(getattr(self, name), name)
            encode_value(dict(self.arguments), "arguments")
        except InvalidPayload as error:
            raise OperationError(f"No job can contain this value. {error}") from None


_SHORTEST_TEXT: Final = 4


@dataclass(slots=True, kw_only=True)
class Erasure:
    """The result of an erasure.

    Attributes:
        jobs: the number of jobs erased, including those that were cancelled first.
        attempts: the number of attempts whose errors were removed.
        schedules: the number of schedules deleted.
        entries: the number of audit log entries erased.
        running: jobs that are running and were asked to stop, or that another transaction has
            locked, so they weren't cancelled. Erase again.
        declared: schedules that can't be deleted because they are declared in code.
        unreadable: jobs and schedules whose arguments couldn't be decrypted for the search, as in
            "job 7". Erase again from a process that has their key.
    """

    jobs: int = 0
    attempts: int = 0
    schedules: int = 0
    entries: int = 0
    running: list[JobId] = field(default_factory=list)
    declared: list[str] = field(default_factory=list)
    unreadable: list[str] = field(default_factory=list)


@on_all_shards
def erase(actor: Actor, person: Person, *others: Person, reason: str = "") -> Erasure:
    """Remove a person's data from the job tables, and cancel their unfinished jobs.

    Each batch is committed separately, unless the caller has opened a transaction. It is safe to
    run this again. The reason is stored in the audit log, so don't name the person in it.
    ``others`` are erased in the same search.

    Raises:
        PermissionRequired: the actor may not erase data or cancel jobs.
        OperationError: row-level security may hide the person's jobs from this process, the
            storage for large arguments failed, or the reason is invalid.
    """
    require(actor, ERASE_JOB)
    check_reason(reason)
    require_all_rows()
    connection = connections[get_settings().database]
    tenants = tenants_of(actor)
    search = _Search((person, *others), tenants)
    done = Erasure()
    ids = search.find(ActiveJob)
    # Cancel before the slow search of the history, so that none of them starts in the meantime.
    _cancel_with_hooks(actor, ids)
    ids, done.running = _cancel_with_hooks(actor, {*ids, *search.find(CompletedJob)})
    for part in batched(ids, BATCH):
        # A job may have been redriven meanwhile.
        done.running += _unfinished(part)
        with transaction.atomic(using=connection.alias), keeping_outlines(part, search.texts):
            _erase_finished(actor, part, reason, done)
        note_progress("Jobs erased", done.jobs, len(ids))
    with transaction.atomic(using=connection.alias):
        _delete_schedules(search.find(CronSchedule), done)
        # Data that isn't tied to a job has no tenant either, so limited users can't erase it.
        texts = search.texts if tenants is None else set()
        done.entries = sum(erase_text(connection, text) for text in texts)
        if done.schedules or texts:
            details = {"schedules": done.schedules, "entries": done.entries}
            record(actor, "erase traces", tenants=tenants, reason=reason, details=details)
    done.unreadable = sorted(search.unreadable)
    return done


@on_all_shards
def count(*persons: Person) -> int:
    """Return how many jobs and schedules ``erase`` would find.

    Raises:
        OperationError: row-level security may hide some of them from this process.
    """
    require_all_rows()
    search = _Search(persons, None)
    jobs = {*search.find(ActiveJob), *search.find(CompletedJob)}
    return len({*jobs, *find_erasable_hooks(jobs)}) + len(search.find(CronSchedule))


def _cancel_with_hooks(actor: Actor, ids: Iterable[JobId]) -> tuple[list[JobId], list[JobId]]:
    """Cancel jobs and their ``on_failure`` jobs. Return those to erase now, and those running."""
    found: set[JobId] = set()
    running: set[JobId] = set()
    parents: dict[JobId, JobId] = {}
    while new := set(ids) - found:
        found |= new
        for part in batched(sorted(new), BATCH):
            if unfinished := _unfinished(part):
                cancel(actor, unfinished, reason=REASON)
                running.update(_unfinished(unfinished))
        # In this order, a job that finishes in between is reported, so its hook is never missed.
        ids = hooks = find_erasable_hooks(new, scrub=True)
        parents |= hooks
    # A hook has no tags, so the next erasure can find a running one only through its parent.
    kept = running
    while kept:
        found -= kept
        kept = {parents[job_id] for job_id in kept if job_id in parents}
    return sorted(found), sorted(running)


def _unfinished(ids: list[JobId]) -> list[Any]:
    return sorted(ActiveJob.objects.filter(pk__in=ids).values_list("pk", flat=True))


def _erase_finished(actor: Actor, ids: list[JobId], reason: str, done: Erasure) -> None:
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
            f"{error} The file's job has been erased, so pgjobs_sweep will delete the file. Run "
            "the erasure again for the remaining jobs."
        ) from error


def _delete_schedules(ids: list[int], done: Erasure) -> None:
    rows = CronSchedule.objects.filter(pk__in=ids)
    declared = {row.pk: row.name for row in rows if row.owner and row.removed_at is None}
    done.declared = list(declared.values())
    done.schedules, _ = rows.exclude(pk__in=declared).delete()


@dataclass
class _Search:
    """A full scan for a person's data, which remembers the rows that it couldn't decrypt."""

    persons: tuple[Person, ...]
    tenants: Tenants
    unreadable: set[str] = field(default_factory=set)

    @cached_property
    def arguments(self) -> list[tuple[str, Spellings]]:
        """The names and values of the arguments to find."""
        pairs = (pair for person in self.persons for pair in person.arguments.items())
        return [(name, Spellings(value)) for name, value in pairs]

    @cached_property
    def texts(self) -> set[str]:
        """The texts to find, as they appear in a text column and in a JSON column."""
        texts = {text for one in self.persons if one.text for text in spell_uuids(one.text)}
        # A Celery message is JSON in a string, and escapes letters such as "ë" in either case.
        cases = {case for text in texts for case in (text, text.lower(), text.upper())}
        texts |= {json.dumps(case)[1:-1] for case in cases if not case.isascii()}
        texts |= {json.dumps(text)[1:-1] for text in texts if '"' in text}
        return texts | {encode(text)[1:-1] for text in texts}

    def find(self, model: type[Any]) -> list[Any]:
        """Return the sorted ids of all rows that contain the person's data."""
        found: set[Any] = set()
        with bound_on_server(connections[get_settings().database]):
            for rows in _windows(within(model.objects.order_by("pk"), self.tenants)):
                found.update(rows.filter(self._conditions(model)).values_list("pk", flat=True))
                found.update(self._find_arguments(rows))
                if self.arguments or self.texts:
                    opaque = rows.filter(Q(_text__contains=MARK) | Q(_text__contains=FILE_MARK))
                    for row in opaque.only("payload", "job_name", "tenant_id"):
                        if row.pk not in found and self._is_about(row):
                            found.add(row.pk)
                if self.texts and model is not CronSchedule:
                    found.update(self._find_encrypted_steps(rows))
        return sorted(found)

    def _conditions(self, model: type[Any]) -> Q:
        conditions = Q(pk__in=[])
        is_job = model is not CronSchedule
        for person in self.persons:
            for tag in spell_uuids(person.tag) if person.tag and is_job else ():
                conditions |= Q(meta__tags__contains=[tag])
        for name, value in self.arguments:
            conditions |= Q(payload__contains={name: value.stored})
            conditions |= Q(payload__contains={_TASK_KWARGS: {name: value.stored}})
        for text in self.texts:
            conditions |= Q(_text__icontains=text)
            for part in (JobAttempt, JobCursor, JobStep, JobMessage) if is_job else ():
                parts = _with_text(part.objects.filter(job_id=OuterRef("pk")))
                conditions |= Q(Exists(parts.filter(_text__icontains=text)))
        return conditions

    def _find_arguments(self, rows: models.QuerySet[Any]) -> Iterator[Any]:
        """Yield the ids of the rows that have one of the arguments in another spelling."""
        for name, wanted in self.arguments:
            for parent in (F("payload"), KeyTransform(_TASK_KWARGS, "payload")):
                values = rows.annotate(_value=KeyTransform(name, parent))
                found = values.filter(_value__isnull=False).values_list("pk", "_value")
                yield from (pk for pk, value in found if wanted.matches(value))

    def _find_encrypted_steps(self, jobs: models.QuerySet[Any]) -> Iterator[Any]:
        """Yield the ids of the jobs with one of the texts in an encrypted step or message."""
        for job_id, tenant_id, name, stored in _encrypted_values(jobs):
            try:
                value = encode(Owner(job_id, tenant_id).unseal(name, stored)).lower()
            except (EncryptionKeyMissing, UndecodablePayload):
                self.unreadable.add(f"job {job_id}")
                continue
            if any(text.lower() in value for text in self.texts):
                yield job_id

    def _is_about(self, row: ActiveJob | CompletedJob | CronSchedule) -> bool:
        """Return whether a row's encrypted arguments or argument files match the person."""
        try:
            payload = decrypt_arguments(
                read_files(row.payload), job_name=row.job_name, tenant_id=row.tenant_id
            )
        except StorageUnavailable as error:
            raise OperationError(
                f"Job {row.pk} can't be searched. {error} Run the erasure again later."
            ) from error
        except (EncryptionKeyMissing, UndecodablePayload):
            kind = "schedule" if isinstance(row, CronSchedule) else "job"
            self.unreadable.add(f"{kind} {row.pk}")
            return False
        if any(_has_argument(payload, *argument) for argument in self.arguments):
            return True
        return any(text.lower() in encode(payload).lower() for text in self.texts)


def _encrypted_values(jobs: models.QuerySet[Any]) -> Iterator[Any]:
    for model, column in VALUE_COLUMNS.items():
        rows = model.objects.filter(job_id__in=jobs.values("pk"), **{f"{column}__contains": MARK})
        yield from rows.values_list("job_id", "tenant_id", "name", column)


def _windows(rows: models.QuerySet[Any]) -> Iterator[Any]:
    """Split rows into querysets that are small enough for one query each."""
    last, done, total = 0, 0, count_for_progress(rows.count)
    step = f"Searching {rows.model._meta.verbose_name_plural}"
    note_progress(step, done, total)
    while ids := list(rows.filter(pk__gt=last).values_list("pk", flat=True)[:_WINDOW]):
        yield _with_text(rows.filter(pk__gt=last, pk__lte=ids[-1]))
        last, done = ids[-1], done + len(ids)
        note_progress(step, done, total)


def _with_text(rows: models.QuerySet[Any]) -> Any:
    """Annotate rows with ``_text``, the concatenation of their private columns."""
    kind: Any = models.TextField()
    columns = [Cast(name, kind) for name in _PRIVATE[rows.model]]
    text = Func(Value(" "), *columns, function="concat_ws", output_field=kind)
    # Strip ciphertexts: among thousands of them, one will contain any short name by chance.
    removal = (Value(CIPHERTEXT), Value(""), Value("g"))
    return rows.alias(_text=Func(text, *removal, function="regexp_replace", output_field=kind))


def _has_argument(payload: Any, name: str, wanted: Spellings) -> bool:
    if not isinstance(payload, dict):
        return False
    if name in payload and wanted.matches(payload[name]):
        return True
    return _has_argument(payload.get(_TASK_KWARGS), name, wanted)
