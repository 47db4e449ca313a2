"""The search of an erasure: find the rows that contain a person's data.

It decrypts encrypted arguments and reads argument files.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from functools import cached_property
from itertools import chain
from typing import TYPE_CHECKING, Any, Final

from django.db import models
from django.db.models import F, Func, Q, Value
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
from ...job_data import ATTEMPT, PART, place_of, places_of
from ...models import ActiveJob, CompletedJob, CronSchedule
from ...models.internal import OutputPiece
from ...models.steps import VALUE_COLUMNS
from ...states import EVENT_JOBS
from ...store.connections.hidden_values import bound_on_server
from ...store.output import search_output
from ...terminal import count_for_progress, note_progress
from ..access.tenants import within
from .places import model_of
from .sealed_values import read_sealed, read_sealed_copies
from .spellings import Spellings, spell_uuids
from .task_formats import read_message
from .task_search import PAGE, TaskSearch, names_in_message
from .texts import ADDRESS, Texts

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

#: The name of a task in a Celery message, which is JSON in a string.
_TASK_NAME: Final = r'\\"task\\": ?\\"[\w.]+\\", ?(?=\\"(?:id|args)\\")'

#: It repeats arguments and keys, among the names of limits and jobs.
_NOT_SEARCHED: Final = "held_by"


@dataclass
class Search:
    """A full scan for a person's data, which remembers the rows that it couldn't read.

    ``wider`` is an earlier search for these persons and others. ``uncertain`` collects the jobs
    that may be theirs or someone else's.
    """

    persons: tuple[Person, ...]
    tenants: Tenants
    wider: Search | None = None
    unreadable: set[str] = field(default_factory=set)
    lost_files: set[str] = field(default_factory=set)
    undecoded: set[str] = field(default_factory=set)
    uncertain: set[int] = field(default_factory=set)
    _results_with_job: set[str] = field(default_factory=set)

    @cached_property
    def arguments(self) -> list[tuple[str, Spellings]]:
        """The names and values of the arguments to find."""
        pairs = (pair for person in self.persons for pair in person.arguments.items())
        return [(name, Spellings(value)) for name, value in pairs]

    @cached_property
    def texts(self) -> Texts:
        """The texts to find."""
        return Texts(person.text for person in self.persons if person.text)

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

    def find_sealed_copies(self) -> Iterator[models.QuerySet[Any]]:
        """Yield each row with one of the texts in the encrypted result of a deleted job."""
        for row, text in read_sealed_copies():
            if text is None:
                self.unreadable.add("the result of a deleted job")
            elif self.texts.is_in(text):
                yield row

    def find(self, model: type[Any], among: list[Any] | None = None) -> list[Any]:
        """Return the sorted ids of the rows with the person's data, optionally ``among`` some."""
        found: set[Any] = set()
        table = model.objects.all() if among is None else model.objects.filter(pk__in=among)
        with bound_on_server(get_connection()):
            for rows in _windows(within(table.order_by("pk"), self.tenants)):
                found.update(rows.filter(self._conditions(model)).values_list("pk", flat=True))
                found.update(self._find_arguments(rows))
                if self.arguments or self.texts:
                    found.update(self._find_in_payloads(rows, found))
                if self.texts:
                    found.update(self._find_texts(rows))
                if model is not CronSchedule:
                    shared = rows.filter(self._has_tag("parent_tags"))
                    self.uncertain.update(shared.values_list("pk", flat=True))
        return sorted(found)

    def _has_tag(self, key: str) -> Q:
        conditions = Q(pk__in=[])
        for person in self.persons:
            for tag in spell_uuids(person.tag) if person.tag else ():
                conditions |= Q(meta__contains={key: [tag]})
        return conditions

    def _conditions(self, model: type[Any]) -> Q:
        conditions = Q(pk__in=[]) if model is CronSchedule else self._has_tag("tags")
        for name, value in self.arguments:
            for stored in value.stored:
                conditions |= Q(payload__contains={name: stored})
                conditions |= Q(payload__contains={_TASK_KWARGS: {name: stored}})
        return conditions

    def _find_in_payloads(self, rows: models.QuerySet[Any], found: set[Any]) -> Iterator[Any]:
        """Yield the ids of the rows that match only when their payload is decoded."""
        opaque = rows.filter(Q(_text__contains=MARK) | Q(_text__contains=FILE_MARK))
        if rows.model is not CronSchedule:
            yield from self._find_tasks(rows, found)
            opaque = opaque.filter(Q(meta__isnull=True) | ~Q(meta__has_key="celery"))
        for row in opaque.only("payload", "job_name", "tenant_id"):
            if row.pk not in found and self._is_about(row):
                yield row.pk

    def _find_texts(self, rows: models.QuerySet[Any]) -> Iterator[Any]:
        """Yield the ids of the rows with one of the texts. The database only finds candidates."""
        spellings = (Q(_text__icontains=one) for one in self.texts.patterns)
        has_spelling = Q(*spellings, _connector=Q.OR)
        for row in _in_pages(rows.filter(has_spelling).annotate(stored=F("_text"))):
            if self._is_in_row(row, row.stored, row.payload):
                yield row.pk
        if rows.model is CronSchedule:
            return
        for job_id, text in chain(self._read_parts(rows, has_spelling), _read_encrypted(rows)):
            if text is None:
                self.unreadable.add(f"job {job_id}")
            elif self._is_in_job(job_id, text):
                yield job_id

    def _read_parts(self, jobs: models.QuerySet[Any], wanted: Q) -> Iterator[tuple[int, str]]:
        """Yield a job's id and a text, for the candidates among its attempts, steps and so on."""
        ids = jobs.values_list("pk", flat=True)
        for model in {*map(model_of, places_of(ATTEMPT, PART))} - {OutputPiece}:
            parts = _with_text(model.objects.filter(job_id__in=ids)).filter(wanted)
            yield from parts.annotate(stored=F("_text")).values_list("job_id", "stored")
        pieces = OutputPiece.objects.order_by("claim", "step", "-in_step", "number")
        for job_id in search_output(get_connection(), ids, self.texts.patterns):
            own = pieces.filter(job_id=job_id, plain_length=None)
            yield job_id, "".join(own.values_list("text", flat=True))

    def _is_in_row(self, row: Any, stored: str, payload: Any) -> bool:
        """Return whether a text is in what a job or a schedule stores, apart from its names."""
        if not self.texts.find_parts(stored):
            return False
        names = {name for one in _arguments_in(payload, row.job_name) for name in one}
        if isinstance(row, CronSchedule):
            return self.texts.is_in(stored, names)
        if "celery" in (meta := row.meta or {}):
            names |= names_in_message(read_message(payload, with_custom=True))
            stored = re.sub(_TASK_NAME, "", stored)
        return self._is_in_job(row.pk, stored, {*names, *meta})

    def _is_in_job(self, job_id: int, stored: str, names: Collection[str] = ()) -> bool:
        if self.texts.is_in(stored, names):
            return True
        # It may be a key such as "welcome-ann@example.com".
        if any(map(ADDRESS.fullmatch, self.texts.find_parts(stored))):
            self.uncertain.add(job_id)
        return False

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
        for row in _in_pages(tasks.only("payload", "job_name", "tenant_id", "meta")):
            if (task_id := str(row.meta["celery"])) in self.tasks.results:
                self._results_with_job.add(task_id)
                yield row.pk
            elif row.pk not in found and self._is_about(row, is_task=True):
                yield row.pk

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
        if self._matches(row, payload):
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

    def _matches(self, row: Any, payload: Any) -> bool:
        return any(
            name in arguments and wanted.matches(arguments[name])
            for arguments in _arguments_in(payload, row.job_name)
            for name, wanted in self.arguments
        ) or self._is_in_row(row, encode(payload), payload)


def _arguments_in(payload: Any, job_name: str = "") -> Iterator[dict[str, Any]]:
    """Yield the dicts in a payload whose keys are the names of arguments."""
    if isinstance(payload, dict):
        yield payload
        yield from _arguments_in(payload.get(_TASK_KWARGS))
        if job_name in EVENT_JOBS:
            yield from _arguments_in(payload.get(_EVENT_DATA))


def _read_encrypted(jobs: models.QuerySet[Any]) -> Iterator[tuple[int, str | None]]:
    """Yield a job's id and the text of each encrypted value, or None if it is unreadable."""
    yield from read_sealed(jobs)
    for model, column in VALUE_COLUMNS:
        rows = model.objects.filter(job_id__in=jobs.values("pk"), **{f"{column}__contains": MARK})
        for job_id, tenant, name, value in rows.values_list("job_id", "tenant_id", "name", column):
            try:
                yield job_id, encode(Owner(job_id, tenant).unseal(name, value))
            except (EncryptionKeyMissing, UndecodablePayload):
                yield job_id, None


def _in_pages(rows: models.QuerySet[Any]) -> Iterator[Any]:
    rest = rows
    while page := list(rest[:PAGE]):
        yield from page
        rest = rows.filter(pk__gt=page[-1].pk) if len(page) == PAGE else rows.none()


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
    names = place_of(rows.model._meta.db_table).columns
    columns = [Cast(name, kind) for name in names if name != _NOT_SEARCHED]
    text = Func(Value(" "), *columns, function="concat_ws", output_field=kind)
    # Strip ciphertexts: among thousands of them, one will contain any short name by chance.
    removal = (Value(CIPHERTEXT), Value(""), Value("g"))
    return rows.alias(_text=Func(text, *removal, function="regexp_replace", output_field=kind))
