"""The search of an erasure: find the rows that contain a person's data.

It decrypts encrypted arguments and reads argument files.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final

from django.db import models
from django.db.models import Exists, F, Func, OuterRef, Q, Value
from django.db.models.fields.json import KeyTransform
from django.db.models.functions import Cast

from ...conf import get_connection, get_shards
from ...definitions.arguments.encryption import CIPHERTEXT, MARK, decrypt_arguments
from ...definitions.arguments.files import FILE_MARK, read_remaining_files
from ...definitions.arguments.payloads import encode
from ...definitions.steps.values import Owner
from ...exceptions import (
    EncryptionKeyMissing,
    OperationError,
    StorageUnavailable,
    UndecodablePayload,
)
from ...models import ActiveJob, CompletedJob, CronSchedule, JobAttempt
from ...models.steps import VALUE_COLUMNS, JobCursor, JobMessage, JobStep
from ...states import EVENT_JOBS
from ...store.connections.hidden_values import bound_on_server
from ...store.output import search_output
from ...terminal import count_for_progress, note_progress
from ..access.tenants import within
from .spellings import Spellings, spell_uuids
from .task_formats import read_message
from .task_search import PAGE, TaskSearch

if TYPE_CHECKING:
    from ..operations.erasure import Person

#: The actor's tenant scope; None for all tenants.
Tenants = frozenset[int] | None

#: The number of rows that one query examines.
_WINDOW: Final = 10_000

#: The payload key under which a ``django.tasks`` task stores its keyword arguments.
_TASK_KWARGS: Final = "kwargs"

#: The payload key of an outbox event's data.
_EVENT_DATA: Final = "data"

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
        "cause_gate",
        "log",
    ),
    CronSchedule: ("payload", "name"),
    JobAttempt: ("error_message", "traceback", "log"),
    JobCursor: ("cursor",),
    JobStep: ("name", "result", "error", "topics"),
    JobMessage: ("name", "payload"),
}


@dataclass
class Search:
    """A full scan for a person's data, which remembers the rows that it couldn't read.

    ``wider`` is an earlier search for these persons and others.
    """

    persons: tuple[Person, ...]
    tenants: Tenants
    wider: Search | None = None
    unreadable: set[str] = field(default_factory=set)
    lost_files: set[str] = field(default_factory=set)
    undecoded: set[str] = field(default_factory=set)
    _results_with_job: set[str] = field(default_factory=set)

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

    @cached_property
    def tasks(self) -> TaskSearch:
        """The search in Celery's messages and results."""
        return TaskSearch(self.arguments, self.texts, self.wider.tasks if self.wider else None)

    def find_other_results(self) -> list[str]:
        """Return the ids of the tasks with a matching result, but no job that ``find`` has seen.

        Those have no tenant. They count for the last shard, because all shards share the results,
        and the others need them to find their jobs.
        """
        is_last = get_connection().alias == list(get_shards())[-1]
        if self.tenants is not None or not (is_last and (self.arguments or self.texts)):
            return []
        return sorted(self.tasks.results.keys() - self._results_with_job)

    def find(self, model: type[Any], among: list[Any] | None = None) -> list[Any]:
        """Return the sorted ids of the rows with the person's data, optionally ``among`` some."""
        found: set[Any] = set()
        table = model.objects.all() if among is None else model.objects.filter(pk__in=among)
        with bound_on_server(get_connection()):
            for rows in _windows(within(table.order_by("pk"), self.tenants)):
                found.update(rows.filter(self._conditions(model)).values_list("pk", flat=True))
                found.update(self._find_arguments(rows))
                if self.arguments or self.texts:
                    opaque = rows.filter(Q(_text__contains=MARK) | Q(_text__contains=FILE_MARK))
                    if model is not CronSchedule:
                        found.update(self._find_tasks(rows, found))
                        opaque = opaque.filter(Q(meta__isnull=True) | ~Q(meta__has_key="celery"))
                    for row in opaque.only("payload", "job_name", "tenant_id"):
                        if row.pk not in found and self._is_about(row):
                            found.add(row.pk)
                if self.texts and model is not CronSchedule:
                    found.update(self._find_encrypted_steps(rows))
                    ids = rows.values_list("pk", flat=True)
                    found.update(search_output(get_connection(), ids, self.texts))
        return sorted(found)

    def _conditions(self, model: type[Any]) -> Q:
        conditions = Q(pk__in=[])
        is_job = model is not CronSchedule
        for person in self.persons:
            for tag in spell_uuids(person.tag) if person.tag and is_job else ():
                conditions |= Q(meta__tags__contains=[tag])
        for name, value in self.arguments:
            for stored in value.stored:
                conditions |= Q(payload__contains={name: stored})
                conditions |= Q(payload__contains={_TASK_KWARGS: {name: stored}})
        for text in self.texts:
            conditions |= Q(_text__icontains=text)
            for part in (JobAttempt, JobCursor, JobStep, JobMessage) if is_job else ():
                parts = _with_text(part.objects.filter(job_id=OuterRef("pk")))
                conditions |= Q(Exists(parts.filter(_text__icontains=text)))
        return conditions

    def _find_arguments(self, rows: models.QuerySet[Any]) -> Iterator[Any]:
        """Yield the ids of the rows that have one of the arguments, in any spelling."""
        places = (
            (rows, F("payload")),
            (rows, KeyTransform(_TASK_KWARGS, "payload")),
            (rows.filter(job_name__in=EVENT_JOBS), KeyTransform(_EVENT_DATA, "payload")),
        )
        for name, wanted in self.arguments:
            for candidates, parent in places:
                values = candidates.annotate(_value=KeyTransform(name, parent))
                found = values.filter(_value__isnull=False).values_list("pk", "_value")
                yield from (pk for pk, value in found if wanted.matches(value))

    def _find_tasks(self, jobs: models.QuerySet[Any], found: set[Any]) -> Iterator[Any]:
        """Yield the ids of the Celery tasks whose message or result has the person's data."""
        tasks = jobs.filter(meta__has_key="celery")
        rest = tasks = tasks.only("payload", "job_name", "tenant_id", "meta")
        while page := list(rest[:PAGE]):
            for row in page:
                if (task_id := str(row.meta["celery"])) in self.tasks.results:
                    self._results_with_job.add(task_id)
                    yield row.pk
                elif row.pk not in found and self._is_about(row, is_task=True):
                    yield row.pk
            rest = tasks.filter(pk__gt=page[-1].pk)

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

    def _is_about(
        self, row: ActiveJob | CompletedJob | CronSchedule, *, is_task: bool = False
    ) -> bool:
        """Return whether a row's encrypted arguments, files or message match the person."""
        try:
            remaining, lost = read_remaining_files(row.payload)
            payload = decrypt_arguments(remaining, job_name=row.job_name, tenant_id=row.tenant_id)
        except StorageUnavailable as error:
            raise OperationError(
                f"Job {row.pk} can't be searched. {error} Run the erasure again later."
            ) from error
        except (EncryptionKeyMissing, UndecodablePayload):
            kind = "schedule" if isinstance(row, CronSchedule) else "job"
            self.unreadable.add(f"{kind} {row.pk}")
            return False
        if self._matches(payload, row.job_name):
            return True
        if is_task:
            message = read_message(payload, with_custom=True)
            if self.tasks.is_in_message(message):
                return True
            if isinstance(message.body, bytes):
                self.undecoded.add(f"job {row.pk}")
        for problem in lost:
            self.unreadable.add(f"job {row.pk}")
            self.lost_files.add(f"Job {row.pk}: {problem}")
        return False

    def _matches(self, payload: Any, job_name: str) -> bool:
        places = [payload]
        if job_name in EVENT_JOBS and isinstance(payload, dict):
            places.append(payload.get(_EVENT_DATA))
        if any(_has_argument(place, *argument) for place in places for argument in self.arguments):
            return True
        return any(text.lower() in encode(payload).lower() for text in self.texts)


def _encrypted_values(jobs: models.QuerySet[Any]) -> Iterator[Any]:
    for model, column in VALUE_COLUMNS:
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
