"""The search of an erasure: find the rows that contain a person's data.

It decrypts encrypted arguments and reads argument files. A rough SQL condition selects candidate
rows, and Python then checks each exactly. Start at ``Search.find_all`` and ``Search._scan``.

Each match is noted under its *subject*, a pair of a kind and an id, such as ``("job", 7)``. A
*doubtful* match may be someone else's data, so it is reported but not erased. A *record* is a row
that belongs to no job or schedule, such as an audit log entry. A *typed* argument or result is an
object, such as a dataclass, whose fields are searched too.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import cache
from itertools import chain
from typing import TYPE_CHECKING, Any, Final

from django.db import models
from django.db.models import F, Func, Q, Value
from django.db.models.fields.json import KeyTransform
from django.db.models.functions import Cast

from ...conf import get_connection, get_shards
from ...definitions.arguments.codec import TYPED, split_tag
from ...definitions.arguments.encryption import ENCRYPTED_MARK, decrypt_for_search
from ...definitions.arguments.files import FILE_MARK, read_remaining_files
from ...definitions.arguments.task_arguments import ARGS, KWARGS
from ...definitions.django_tasks import positional_values
from ...definitions.registry import registry
from ...definitions.steps.values import Owner
from ...exceptions import (
    EncryptionKeyMissing,
    OperationError,
    StorageUnavailable,
    UndecodablePayload,
)
from ...models import ActiveJob, CompletedJob, CronSchedule, JobCursor
from ...models.internal import BatchOutcome, JobDependency, OutputPiece
from ...models.steps import VALUE_COLUMNS, JobStep
from ...schema.job_data import (
    ATTEMPT,
    PART,
    TRACE,
    DataLocation,
    location_for_table,
    locations_by_kind,
)
from ...schema.job_meta import KEPT_FILES, PARENT_TAGS, TAGS, TASK_ID, TENANT_KEY
from ...states import EVENT_JOBS
from ...store.connections.hidden_values import bound_on_server
from ...store.output import search_output
from ..access.tenants import filter_by_tenants
from .blanks import is_blank, is_blank_tag
from .encrypted_values import read_encrypted, read_encrypted_copies, read_typed_results
from .paging import page_keys, page_window
from .spellings import Spellings, spell_uuids
from .task_formats import read_message, walk
from .task_search import CELERY_RESULT, PAGE_SIZE, TaskSearch
from .tenant_keys import TenantKeys
from .texts import Subject, Texts

if TYPE_CHECKING:
    from ..operations.erasure import Person

#: The number of rows that one query examines.
_WINDOW: Final = 10_000

#: In the text of a row, the start of a Django task's positional arguments, if it has any.
_HAS_POSITIONAL: Final = rf'"{ARGS}": [[{{][^]]'

#: The payload key of an outbox event's data.
_EVENT_DATA: Final = "data"

#: This column repeats arguments and keys, mixed with the names of limits and jobs.
_NOT_SEARCHED: Final = "held_by"

#: Any class may have these fields, so their names don't say whether 42 is a person or a product.
_GENERIC_FIELDS: Final = ("id", "pk")

#: The maintenance process soon replaces these tables' rows, so doubtful matches aren't reported.
_SHORT_LIVED_TABLES: Final = ("database_state", "pgjobs_gate_changes")

#: The kind of subject for a row that belongs to no job or schedule.
_RECORD: Final = "record"

#: The columns that identify such a row, or the job that it was copied from.
_ID_COLUMNS: Final = ("id", "job_id", "parent_id")


class Search:
    """A full scan for a person's data, which remembers the rows that it couldn't read."""

    def __init__(self, persons: tuple[Person, ...], tenants: frozenset[int] | None) -> None:
        pairs = (pair for person in persons for pair in person.arguments.items())
        tags = [person.tag for person in persons if person.tag and not is_blank_tag(person.tag)]
        texts = [person.text for person in persons if person.text and not is_blank(person.text)]
        self.tenants = tenants
        self.tags = {spelling for tag in tags for spelling in spell_uuids(tag)}
        self.arguments = [(name, Spellings(value)) for name, value in pairs if not is_blank(value)]
        self.texts = Texts(texts)
        self.tenant_keys = TenantKeys(texts, tenants)
        self.tasks = TaskSearch(self.arguments, self.texts)
        self.unreadable = self.tasks.unreadable
        # Messages about argument files that were deleted or changed.
        self.lost_files: set[str] = set()
        # Celery tasks whose message could be searched only as raw text.
        self.undecoded: set[str] = set()
        # The ids of jobs with argument files that an earlier erasure has not deleted.
        self.with_kept_files: set[Any] = set()
        # These conditions only find candidates. ``Texts.search`` decides whether one matches.
        self._may_have_text = _any_of(
            Q(_text__icontains=spelling) for spelling in self.texts.patterns
        )
        for pattern in self.texts.non_ascii:
            self._may_have_text |= Q(_text__iregex=pattern)
        # Matches by tag, argument or Celery message. ``self.texts`` keeps those by text.
        self._found: set[Subject] = set()
        self._doubtful: set[Subject] = set()
        # For the stored result of each Celery task, the job that ran the task.
        self._jobs_of_results: dict[Subject, Subject] = {}
        #: Pairs of a job or batch with a copy of a matching result, and the job that returned it.
        self._copies: set[tuple[Subject, Subject]] = set()
        self._last_ids: dict[type[Any], int] = {}
        # Cached, because each lookup of a missing task would try to import it again.
        self._load = cache(registry.load)

    def find_results_without_job(self) -> list[str]:
        """Return the ids of the tasks with a matching result, but no job in the tables so far.

        Such results have no tenant. Only the last shard returns them, because all shards share the
        results, and the earlier shards still need them to find their jobs.
        """
        is_last = get_connection().alias == list(get_shards())[-1]
        if self.tenants is not None or not (is_last and (self.arguments or self.texts)):
            return []
        return sorted(self.tasks.results - {task_id for _, task_id in self._jobs_of_results})

    def find_encrypted_copies(self) -> Iterator[models.QuerySet[Any]]:
        """Yield each row with one of the texts in the encrypted result of a deleted job."""
        for number, (row, values) in enumerate(read_encrypted_copies()):
            if values is None:
                self.unreadable.add("the result of a deleted job")
            subject = ("saved result", number + 1)
            self.texts.search(walk(values), subject)
            if subject in self.texts.matches:
                yield row

    def find_unfinished(self) -> list[Any]:
        """Return the ids of the person's unfinished jobs. ``find_all`` may add some."""
        self._scan(ActiveJob)
        return self._matched_ids("job")

    def find_all(self) -> tuple[list[Any], list[Any]]:
        """Return the ids of all of the person's jobs and schedules."""
        # Scan the unfinished jobs again after the history, because the person's jobs may have
        # enqueued others in the meantime.
        for model in (ActiveJob, CompletedJob, ActiveJob, CronSchedule):
            self._scan(model)
        if self.arguments and self.tenants is None:
            self._search_results(BatchOutcome.objects.all(), "batch")
        return self._matched_ids("job"), self._matched_ids("schedule")

    def find_text(self, text: str | None) -> set[Subject]:
        """Return the subjects that contain this text. Call ``find_all`` first."""
        subjects = (subject for subject, texts in self.texts.matches.items() if text in texts)
        return {self._jobs_of_results.get(subject, subject) for subject in subjects}

    def find_doubtful(self, jobs: Iterable[int]) -> list[str]:
        """Return the doubtful matches, as in "job 7", except ``jobs`` and other erased rows."""
        doubts = self._doubtful | self.tasks.doubtful | self.texts.find_doubtful()
        erased = {*self._found, *self.texts.matches, *(("job", job_id) for job_id in jobs)}
        # A copy of a result is erased with the job that returned it. Report the copy if that job
        # is not being erased, as when it has been deleted.
        doubts |= {copy for copy, source in self._copies if source not in erased}
        remaining = {self._jobs_of_results.get(doubt, doubt) for doubt in doubts} - erased
        return [f"{kind} {row_id}" for kind, row_id in sorted(remaining) if kind != _RECORD]

    def find_doubtful_records(self, jobs: Iterable[int]) -> list[str]:
        """Like ``find_doubtful``, for the rows outside of jobs, as in "admin_audit_log 7"."""
        if self.tenants is not None or not self.texts:
            return []
        doubtful_jobs = {key for kind, key in self.texts.find_doubtful() if kind == "job"}
        known_jobs = doubtful_jobs.union(jobs)
        with bound_on_server(get_connection()):
            # Each place is a table of records, with its columns that may hold personal data.
            for place in locations_by_kind(TRACE):
                if place.table not in _SHORT_LIVED_TABLES:
                    self._search_records(place, known_jobs)
        remaining = self.texts.find_doubtful().difference(self.texts.matches)
        records = (key for kind, key in remaining if kind == _RECORD)
        return sorted({name for name, _ in records})

    def _search_records(self, place: DataLocation, known_jobs: set[int]) -> None:
        """Search one table of records for the texts, except rows copied from ``known_jobs``."""
        rows = _with_text(place.model.objects.all()).filter(self._may_have_text)
        # Read only the needed columns, because a newer one is missing before ``migrate``.
        fields = place.model._meta.concrete_fields
        ids = [field.attname for field in fields if field.attname in _ID_COLUMNS]
        for position, row in enumerate(rows.values(*ids, *place.columns)):
            # The copy of a job's key or result is erased with that job.
            if row.get("parent_id", row.get("job_id")) in known_jobs:
                continue
            # Show no primary key but ``id``: any other may contain the person's data.
            name = f"{place.table} {row['id']}" if "id" in row else place.table
            values = [row[column] for column in place.columns]
            self.texts.search(walk(values), (_RECORD, (name, position)))

    def _matched_ids(self, kind: str) -> list[Any]:
        subjects = {*self._found, *self.texts.matches}
        return sorted(row_id for subject_kind, row_id in subjects if subject_kind == kind)

    def _scan(self, model: type[Any]) -> None:
        """Search the rows that exist now, and that no earlier call has searched."""
        table = filter_by_tenants(
            model.objects.filter(pk__gt=self._last_ids.get(model, 0)), self.tenants
        )
        step = f"Searching {model._meta.verbose_name_plural}"
        kind = "schedule" if model is CronSchedule else "job"
        with bound_on_server(get_connection()):
            for ids in page_keys(table, _WINDOW, step=step):
                rows = _with_text(table.filter(pk__range=(ids[0], ids[-1])))
                self._last_ids[model] = ids[-1]
                exact_matches = _ids(rows.filter(self._has_tag_or_exact_argument(model)))
                self._found.update((kind, pk) for pk in exact_matches)
                self._found.update((kind, pk) for pk in self._find_by_argument(rows))
                if self.arguments or self.texts:
                    self._search_rows(rows, kind)
                if model is not CronSchedule:
                    # These jobs inherited the tag through a job that several people may share.
                    shared = _ids(rows.filter(self._has_tag(PARENT_TAGS)))
                    self._doubtful.update((kind, pk) for pk in shared)
                    self.with_kept_files.update(_ids(rows.filter(meta__has_key=KEPT_FILES)))
                    self._search_related_rows(rows)
                    self._search_job_results(rows)

    def _search_job_results(self, jobs: models.QuerySet[Any]) -> None:
        """Search the typed results of jobs, and those in their cursors, steps and dependencies."""
        if not self.arguments:
            return
        if jobs.model is CompletedJob:
            self._search_results(jobs, "job")
        for model in (JobCursor, JobStep, JobDependency):
            self._search_results(model.objects.filter(job_id__in=_ids(jobs)), "job")

    def _search_results(self, rows: models.QuerySet[Any], kind: str) -> None:
        """Search the fields of typed results.

        A row that only has a copy of another job's matching result doesn't count as the person's.
        """
        for row_id, results in read_typed_results(rows):
            subject = (kind, row_id)
            if results is None and subject not in self._found:
                self.unreadable.add(f"{kind} {row_id}")
            for job_id, result in (results or {}).items():
                matching_fields = self._match_fields([result])
                if matching_fields and subject != ("job", job_id):
                    self._copies.add((subject, ("job", job_id)))
                elif self._identifies_person(matching_fields, subject):
                    self._found.add(subject)

    def _has_tag(self, meta_key: str) -> Q:
        return _any_of(Q(meta__contains={meta_key: [tag]}) for tag in self.tags)

    def _has_tag_or_exact_argument(self, model: type[Any]) -> Q:
        """Return the condition for rows with one of the tags, or an argument spelled as given."""
        values = [{name: stored} for name, value in self.arguments for stored in value.stored]
        in_tasks: list[Any] = [{KWARGS: arguments} for arguments in values]
        # These are already encoded. Value() keeps the payload's lookup from encoding them again.
        forms = (Value(arguments, models.JSONField()) for arguments in values + in_tasks)
        condition = _any_of(Q(payload__contains=form) for form in forms)
        return condition if model is CronSchedule else condition | self._has_tag(TAGS)

    def _search_related_rows(self, jobs: models.QuerySet[Any]) -> None:
        """Search the jobs' attempts, steps, output and encrypted values for the texts."""
        if not self.texts:
            return
        for job_id, values in chain(self._read_related_rows(jobs), _read_encrypted(jobs)):
            if values is None:
                self.unreadable.add(f"job {job_id}")
            self.texts.search(walk(values), ("job", job_id))

    def _read_related_rows(self, jobs: models.QuerySet[Any]) -> Iterator[tuple[int, Any]]:
        """Yield a job's id and values, for the candidates among its attempts, steps and so on."""
        for model in {place.model for place in locations_by_kind(ATTEMPT, PART)} - {OutputPiece}:
            parts = _with_text(model.objects.filter(job_id__in=_ids(jobs)))
            candidates = parts.filter(self._may_have_text)
            for row in candidates.values_list("job_id", *_searched_columns(model)):
                yield row[0], row[1:]
        # Output is stored in pieces, and a text may be split between two. So join them in order.
        pieces = OutputPiece.objects.order_by("claim", "step", "-in_step", "number")
        for job_id in search_output(
            get_connection(), _ids(jobs), self.texts.patterns, self.texts.non_ascii
        ):
            job_pieces = pieces.filter(job_id=job_id, plain_length=None)
            yield job_id, "".join(job_pieces.values_list("text", flat=True))

    def _find_by_argument(self, rows: models.QuerySet[Any]) -> Iterator[Any]:
        """Yield the ids of the rows that have one of the arguments, in any spelling."""
        # Arguments are at the top of the payload, in a task's kwargs, or in an event's data.
        argument_sources = (
            (rows, F("payload")),
            (rows, KeyTransform(KWARGS, "payload")),
            (rows.filter(job_name__in=EVENT_JOBS), KeyTransform(_EVENT_DATA, "payload")),
        )
        for name, spellings in self.arguments:
            for candidates, arguments in argument_sources:
                values = candidates.annotate(_value=KeyTransform(name, arguments))
                present = values.filter(_value__isnull=False).values_list("pk", "_value")
                yield from (pk for pk, value in present if spellings.matches(value))

    def _search_rows(self, rows: models.QuerySet[Any], kind: str) -> None:
        """Search the jobs or schedules that SQL alone can't decide on.

        They may contain one of the texts, or their payload must be decoded first: it is encrypted,
        in a file or a Celery message, or has typed or positional arguments.
        """
        # ENCRYPTED_MARK occurs in every encrypted payload, and FILE_MARK in each that refers to a
        # file. Only a Celery task has a TASK_ID.
        is_candidate = (
            self._may_have_text | Q(_text__contains=ENCRYPTED_MARK) | Q(_text__contains=FILE_MARK)
        )
        if rows.model is not CronSchedule:
            is_candidate |= Q(meta__has_key=TASK_ID)
        if self.arguments:
            is_candidate |= Q(_text__contains=TYPED) | Q(_text__regex=_HAS_POSITIONAL)
        for row in page_window(rows.filter(is_candidate), PAGE_SIZE):
            values = {name: getattr(row, name) for name in _searched_columns(rows.model)}
            subject = (kind, row.pk)
            meta = values.get("meta") or {}
            del values["payload"]
            if TENANT_KEY in meta:
                # Remove the string that the tenant id stands for from meta. It may be one of the
                # texts, but that doesn't make the job the person's.
                self.tenant_keys.take_from(row.pk, meta)
            self.texts.search(walk([*values.values()]), subject, names=meta)
            if TASK_ID in meta:
                self._jobs_of_results[CELERY_RESULT, str(meta[TASK_ID])] = subject
                if str(meta[TASK_ID]) in self.tasks.results:
                    self._found.add(subject)
            if subject not in self._found:
                self._search_payload(row, subject, is_task=TASK_ID in meta)

    def _search_payload(self, row: Any, subject: Subject, *, is_task: bool) -> None:
        """Decode a row's payload, and search it for the texts and the arguments.

        If nothing matches, note any part that couldn't be read, because it may hide a match.
        """
        label = f"{subject[0]} {row.pk}"
        try:
            payload, file_problems = read_payload(row)
        except (EncryptionKeyMissing, UndecodablePayload):
            self.unreadable.add(label)
            return
        message = read_message(payload, allows_custom_serializers=True) if is_task else None
        argument_dicts = list(_arguments_in(payload, row.job_name))
        argument_dicts.append(self._name_positional(payload, row.job_name, subject))
        # ``is_in_message`` searches a readable Celery message for the texts itself.
        if not (message and message.headers):
            argument_names = {name for arguments in argument_dicts for name in arguments}
            self.texts.search(walk(payload), subject, names=argument_names)
        is_in_message = message and self.tasks.is_in_message(message, subject)
        if is_in_message or any(
            self._has_argument(arguments, subject) for arguments in argument_dicts
        ):
            self._found.add(subject)
        elif subject not in self.texts.matches:
            if message and isinstance(message.body, bytes):
                self.undecoded.add(label)
            for problem in file_problems:
                self.unreadable.add(label)
                self.lost_files.add(f"Job {row.pk}: {problem}")

    def _name_positional(self, payload: Any, job_name: str, subject: Subject) -> dict[str, Any]:
        """Return the arguments of a Django task by name, and note any doubt."""
        args = positional_values(payload) if isinstance(payload, dict) else None
        if not (args and self.arguments):
            return {}
        if definition := self._load(job_name):
            return definition.by_name(payload)
        # Without the task's code, nothing says which parameter has the value.
        if any(spellings.matches(value) for _, spellings in self.arguments for value in args):
            self._doubtful.add(subject)
        return {}

    def _has_argument(self, arguments: dict[str, Any], subject: Subject) -> bool:
        """Return whether an argument or a typed argument's field matches, and note any doubt."""
        for name, spellings in self.arguments:
            if name in arguments and spellings.matches(arguments[name]):
                return True
        objects = [data for tag, data in map(split_tag, arguments.values()) if tag == TYPED]
        return self._identifies_person(self._match_fields(objects), subject)

    def _match_fields(self, objects: list[Any]) -> set[str]:
        """Return the names of the fields that have one of the arguments' values."""
        return {
            _normalize_field_name(name)
            for name, spellings in self.arguments
            if any(map(spellings.matches, _read_fields(objects, name)))
        }

    def _identifies_person(self, fields: set[str], subject: Subject) -> bool:
        """Return whether these matching fields identify the person, and note any doubt."""
        if fields.difference(_GENERIC_FIELDS):
            return True
        if fields:
            self._doubtful.add(subject)
        return False


def read_payload(row: Any) -> tuple[Any, Iterable[object]]:
    """Return the decrypted payload of a job or a schedule, and the problem of each lost file.

    Raises:
        OperationError: the storage for large arguments failed.
        EncryptionKeyMissing, UndecodablePayload: see ``decrypt_arguments``.
    """
    try:
        remaining, lost = read_remaining_files(row.payload)
    except StorageUnavailable as error:
        raise OperationError(
            f"Job {row.pk} can't be searched. {error} Run the erasure again later."
        ) from error
    return decrypt_for_search(remaining, job_name=row.job_name, tenant_id=row.tenant_id), lost


def _read_fields(objects: list[Any], name: str) -> Iterator[Any]:
    """Yield the value of each field with this name, at any depth of the encoded objects."""
    for part in walk(objects):
        if isinstance(part, dict):
            for field, value in part.items():
                if _normalize_field_name(field) == _normalize_field_name(name):
                    yield value


def _normalize_field_name(name: str) -> str:
    """Give a field the same spelling as the alias that it is stored under, such as customerId."""
    return name.replace("_", "").replace("-", "").lower()


def _arguments_in(payload: Any, job_name: str = "") -> Iterator[dict[str, Any]]:
    """Yield the dicts in a payload whose keys are the names of arguments."""
    if isinstance(payload, dict):
        yield payload
        yield from _arguments_in(payload.get(KWARGS))
        if job_name in EVENT_JOBS:
            yield from _arguments_in(payload.get(_EVENT_DATA))


def _read_encrypted(jobs: models.QuerySet[Any]) -> Iterator[tuple[int, list[Any] | None]]:
    """Yield a job's id and some of its encrypted values, or None if they are unreadable."""
    yield from read_encrypted(jobs)
    for model, column in VALUE_COLUMNS:
        rows = model.objects.filter(
            job_id__in=jobs.values("pk"), **{f"{column}__contains": ENCRYPTED_MARK}
        )
        for job_id, tenant, name, value in rows.values_list("job_id", "tenant_id", "name", column):
            try:
                yield job_id, [Owner(job_id, tenant).decrypt(name, value)]
            except (EncryptionKeyMissing, UndecodablePayload):
                yield job_id, None


def _any_of(conditions: Iterable[Q]) -> Q:
    """Join conditions with OR. Unlike an empty Q, the result matches nothing if there are none."""
    return Q(Q(pk__in=[]), *conditions, _connector=Q.OR)


def _ids(rows: models.QuerySet[Any]) -> Any:
    return rows.values_list("pk", flat=True)


def _searched_columns(model: type[Any]) -> list[str]:
    return [
        name for name in location_for_table(model._meta.db_table).columns if name != _NOT_SEARCHED
    ]


def _with_text(rows: models.QuerySet[Any]) -> Any:
    """Annotate rows with ``_text``, the joined columns that may hold personal data."""
    text_field: Any = models.TextField()
    columns = [Cast(name, text_field) for name in _searched_columns(rows.model)]
    return rows.alias(
        _text=Func(Value(" "), *columns, function="concat_ws", output_field=text_field)
    )
