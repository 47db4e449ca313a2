"""The search of an erasure: find the rows that contain a person's data.

``erase`` and its preview make one ``Search`` for each shard. Start at ``Search.find_all`` and
``Search._scan``. SQL selects the rows that may match. Python then decrypts them, reads their
argument files, and passes the values to the parts of the search: ``Texts`` matches texts,
``ArgumentSearch`` arguments, and ``TaskSearch`` Celery's messages and results.

- Each match is noted under its *subject*, a pair of a kind and an id, such as ``("job", 7)``.
- A *doubtful* match may be someone else's data, so it is reported but not erased.
- A *record* is a row that belongs to no job or schedule, such as an audit log entry.
- The *fields* of the dicts and objects that a job stores are searched like arguments.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain
from typing import TYPE_CHECKING, Any, Final

from django.db import models
from django.db.models import F, Func, Q, Value
from django.db.models.functions import Cast
from django.utils.module_loading import import_string

from ...arguments.task_arguments import ARGS
from ...conf import get_connection, get_shards
from ...definitions.files import FILE_MARK, read_remaining_files
from ...definitions.privacy.encryption import ENCRYPTED_MARK, decrypt_for_search
from ...exceptions import (
    EncryptionKeyMissing,
    OperationError,
    StorageUnavailable,
    UndecodablePayload,
)
from ...models import ActiveJob, CompletedJob, CronSchedule, JobCursor
from ...models.internal import BatchOutcome, JobDependency, OutputPiece
from ...models.steps import JobStep
from ...schema.job_data import (
    ATTEMPT,
    PART,
    TRACE,
    DataLocation,
    location_for_table,
    locations_by_kind,
)
from ...schema.job_meta import (
    DATA,
    KEPT_FILES,
    PARENT_TAGS,
    RESULT_TOKEN,
    SOURCE_TAGS,
    TAGS,
    TASK_ID,
    TENANT_KEY,
)
from ...schema.mail_names import EMAIL_JOBS
from ...states import SETTLE
from ...store.connections.hidden_values import bound_on_server
from ...store.finish.output import search_output
from ..access.tenants import filter_by_tenants
from .argument_search import ArgumentSearch
from .blanks import is_blank, is_blank_tag
from .encrypted_values import (
    read_cursors,
    read_encrypted,
    read_encrypted_copies,
    read_steps,
    read_typed_results,
)
from .field_search import Verdict
from .name_marks import PLAIN_SEPARATORS, RARE_SEPARATORS
from .paging import page_keys, page_window
from .spellings import Spellings, spell_uuids
from .task_formats import read_message, walk
from .task_search import CELERY_RESULT, PAGE_SIZE, TaskSearch
from .tenant_keys import TenantKeys
from .texts import Subject, Texts

if TYPE_CHECKING:
    from ..actions.erasure import Person

#: The number of rows that one query examines.
_WINDOW: Final = 10_000

#: In the text of a row, the start of a Django task's positional arguments, if it has any.
_HAS_POSITIONAL: Final = rf'"{ARGS}": [[{{][^]]'

#: In the text of a row, what precedes a key that isn't at the top level.
_NESTED: Final = r"(?:[:,] |\[)\{.*"

#: This column repeats arguments and keys, mixed with the names of limits and jobs.
_UNSEARCHED_COLUMN: Final = "held_by"

#: The maintenance process soon replaces these tables' rows, so doubtful matches aren't reported.
_SHORT_LIVED_TABLES: Final = ("database_state", "pgjobs_gate_changes")

#: The kind of subject for a row that belongs to no job or schedule.
_RECORD: Final = "record"

#: The columns that identify such a row, or the job that it was copied from.
_ID_COLUMNS: Final = ("id", "job_id", "parent_id")


class Search:
    """A full scan for a person's data, which remembers the rows that it couldn't read.

    Attributes:
        tenants: the only tenants to search, or None for all. Rows that have no tenant, such as
            records, are searched only if this is None.
        tenant_keys: the jobs whose tenant is identified by one of the texts.
        unreadable: what couldn't be decrypted or read in full, as in "job 7".
        lost_files: a message for each argument file that was deleted or changed.
        undecoded: the Celery tasks whose message could be searched only as raw text.
        with_kept_files: the ids of jobs with argument files that an earlier erasure has left.
    """

    def __init__(self, persons: tuple[Person, ...], tenants: frozenset[int] | None) -> None:
        tags = [person.tag for person in persons if person.tag and not is_blank_tag(person.tag)]
        texts = [person.text for person in persons if person.text and not is_blank(person.text)]
        arguments = [
            (name, Spellings(value))
            for person in persons
            for name, value in person.arguments.items()
            if not is_blank(value)
        ]
        self.tenants = tenants
        self.tags = {spelling for tag in tags for spelling in spell_uuids(tag)}
        self.arguments = ArgumentSearch(arguments)
        self.texts = Texts(texts)
        self.tenant_keys = TenantKeys(texts, tenants)
        self.tasks = TaskSearch(arguments, self.texts)
        # Both searches add to this one set.
        self.unreadable = self.tasks.unreadable
        self.lost_files: set[str] = set()
        self.undecoded: set[str] = set()
        self.with_kept_files: set[Any] = set()
        self._may_have_text = _may_contain(self.texts)
        # Matches by tag, argument or Celery message. ``self.texts`` keeps those by text.
        self._found: set[Subject] = set()
        self._doubtful_by_tag: set[Subject] = set()
        # For the stored result of each Celery task, the job that ran the task.
        self._job_by_celery_result: dict[Subject, Subject] = {}
        # Pairs of a job or batch with a copy of a matching result, and the job that returned it.
        self._result_copies: set[tuple[Subject, Subject]] = set()
        self._last_scanned_ids: dict[type[Any], int] = {}

    def find_results_without_job(self) -> list[str]:
        """Return the ids of the Celery tasks that have a matching result, but no job here.

        Such results have no tenant. Only the last shard returns them, because all shards share the
        results, and the earlier shards still need them to find their jobs.
        """
        is_last_shard = get_connection().alias == list(get_shards())[-1]
        if self.tenants is not None or not is_last_shard:
            return []
        if not (self.arguments or self.texts):
            return []
        tasks_with_job = {task_id for _kind, task_id in self._job_by_celery_result}
        return sorted(self.tasks.matching_results - tasks_with_job)

    def find_encrypted_copies(self) -> Iterator[models.QuerySet[Any]]:
        """Yield each row with one of the texts in the encrypted result of a deleted job."""
        for number, (row, values) in enumerate(read_encrypted_copies(), start=1):
            if values is None:
                self.unreadable.add("the result of a deleted job")
            # The number only gives each row a subject of its own.
            subject = ("saved result", number)
            self.texts.search(walk(values), subject)
            if subject in self.texts.matches:
                yield row

    def select_admin_entries(self, entries: models.QuerySet[Any]) -> models.QuerySet[Any]:
        """Return the entries of Django's admin log whose object's name has one of the texts."""
        matching = []
        for pk, name in entries.values_list("pk", "object_repr"):
            subject = (_RECORD, (f"{entries.model._meta.db_table} {pk}", 0))
            self.texts.search([name], subject)
            if subject in self.texts.matches:
                matching.append(pk)
        return entries.filter(pk__in=matching)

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

    def find_schedules(self) -> list[Any]:
        """Return the ids of the person's schedules, with those saved since the last search."""
        self._scan(CronSchedule)
        return self._matched_ids("schedule")

    def find_text(self, text: str | None) -> set[Subject]:
        """Return the subjects that contain this text. Call ``find_all`` first."""
        subjects = (subject for subject, texts in self.texts.matches.items() if text in texts)
        return self._replace_results_with_jobs(subjects)

    def _replace_results_with_jobs(self, subjects: Iterable[Subject]) -> set[Subject]:
        """Replace each Celery result among the subjects with its job, if that was found."""
        return {self._job_by_celery_result.get(subject, subject) for subject in subjects}

    def find_doubtful(self, erased_job_ids: Iterable[int]) -> list[str]:
        """Return the doubtful matches, as in "job 7", except those that are erased anyway."""
        doubtful = self._doubtful_by_tag | self.arguments.doubtful | self.tasks.doubtful
        doubtful |= self.texts.find_doubtful()
        erased = {*self._found, *self.texts.matches}
        erased |= {("job", job_id) for job_id in erased_job_ids}
        # A copy of a result is erased with the job that returned it. Report the copy if that job
        # is not being erased, as when it has been deleted.
        doubtful |= {copy for copy, source in self._result_copies if source not in erased}
        remaining = self._replace_results_with_jobs(doubtful) - erased
        return [f"{kind} {row_id}" for kind, row_id in sorted(remaining) if kind != _RECORD]

    def find_doubtful_records(self, erased_job_ids: Iterable[int]) -> list[str]:
        """Like ``find_doubtful``, for the rows outside of jobs, as in "admin_audit_log 7"."""
        if self.tenants is not None or not self.texts:
            return []
        doubtful_job_ids = {key for kind, key in self.texts.find_doubtful() if kind == "job"}
        known_job_ids = doubtful_job_ids.union(erased_job_ids)
        with bound_on_server(get_connection()):
            # Each location is a table of records, with its columns that may hold personal data.
            for location in locations_by_kind(TRACE):
                if location.table not in _SHORT_LIVED_TABLES:
                    self._search_records(location, known_job_ids)
        remaining = self.texts.find_doubtful().difference(self.texts.matches)
        record_ids = (key for kind, key in remaining if kind == _RECORD)
        return sorted({label for label, _position in record_ids})

    def count_matching_records(self) -> int:
        """Return in how many rows ``find_doubtful_records`` has found a text for certain."""
        return len(self._matched_ids(_RECORD))

    def _search_records(self, location: DataLocation, known_job_ids: set[int]) -> None:
        """Search one table of records for the texts, except rows copied from the known jobs."""
        rows = _with_text(location.model.objects.all()).filter(self._may_have_text)
        fields = location.model._meta.concrete_fields
        id_columns = [field.attname for field in fields if field.attname in _ID_COLUMNS]
        for position, row in enumerate(rows.values(*id_columns, *location.columns)):
            # The copy of a job's key or result is erased with that job.
            if row.get("parent_id", row.get("job_id")) in known_job_ids:
                continue
            # Show no primary key but ``id``: any other may contain the person's data.
            label = f"{location.table} {row['id']}" if "id" in row else location.table
            # Rows without an ``id`` share their label, so the position tells them apart.
            subject = (_RECORD, (label, position))
            values = [row[column] for column in location.columns]
            self.texts.search(walk(values), subject)

    def _matched_ids(self, kind: str) -> list[Any]:
        subjects = {*self._found, *self.texts.matches}
        return sorted(row_id for subject_kind, row_id in subjects if subject_kind == kind)

    def _scan(self, model: type[Any]) -> None:
        """Search the rows that exist now, and that no earlier call has searched."""
        last_id = self._last_scanned_ids.get(model, 0)
        unscanned = filter_by_tenants(model.objects.filter(pk__gt=last_id), self.tenants)
        progress_label = f"Searching {model._meta.verbose_name_plural}"
        with bound_on_server(get_connection()):
            for ids in page_keys(unscanned, _WINDOW, step=progress_label):
                self._last_scanned_ids[model] = ids[-1]
                self._search_window(_with_text(unscanned.filter(pk__range=(ids[0], ids[-1]))))

    def _search_window(self, rows: models.QuerySet[Any]) -> None:
        """Search one range of jobs or schedules, and the rows that belong to those jobs."""
        kind = "schedule" if rows.model is CronSchedule else "job"
        is_exact_match = _any_of(self.arguments.list_exact_conditions())
        if kind == "job":
            is_exact_match |= self._has_tag(TAGS)
            # The hook of a Celery task must still run: see erased_tasks.py.
            is_exact_match |= self._has_tag(SOURCE_TAGS) & ~Q(job_name=SETTLE)
        self._found.update((kind, pk) for pk in _ids(rows.filter(is_exact_match)))
        self._found.update(self.arguments.find_in_any_spelling(rows, kind))
        if self.arguments or self.texts:
            self._search_in_python(rows, kind)
        if kind == "job":
            # These jobs inherited the tag through a job that several people may share.
            with_inherited_tag = _ids(rows.filter(self._has_tag(PARENT_TAGS)))
            self._doubtful_by_tag.update((kind, pk) for pk in with_inherited_tag)
            self.with_kept_files.update(_ids(rows.filter(meta__has_key=KEPT_FILES)))
            self._search_related_rows(rows)
            self._search_job_results(rows)

    def _search_job_results(self, jobs: models.QuerySet[Any]) -> None:
        """Search the fields in jobs' results, steps, messages and cursors, and in copies."""
        if not self.arguments:
            return
        if jobs.model is CompletedJob:
            self._search_results(jobs, "job")
        for model in (JobCursor, JobStep, JobDependency):
            self._search_results(model.objects.filter(job_id__in=_ids(jobs)), "job")
        # A cursor is doubtful: a job that goes through everybody may have stopped at this person.
        for read, is_sure in ((read_steps, True), (read_cursors, False)):
            for job_id, values in read(jobs, self.arguments.key_pattern):
                subject = ("job", job_id)
                if values is None and subject not in self._found:
                    self.unreadable.add(f"job {job_id}")
                if self.arguments.is_in_data(values, subject, is_sure=is_sure):
                    self._found.add(subject)

    def _search_results(self, rows: models.QuerySet[Any], kind: str) -> None:
        """Search the fields of results.

        ``kind`` says whether the rows belong to a "job" or a "batch". One that only has a copy of
        another job's matching result doesn't count as the person's.
        """
        for row_id, results in read_typed_results(rows, self.arguments.key_pattern):
            subject = (kind, row_id)
            if results is None and subject not in self._found:
                self.unreadable.add(f"{kind} {row_id}")
            for job_id, result in (results or {}).items():
                returned_by = ("job", job_id)
                verdict = self.arguments.judge_result(result)
                if verdict is not Verdict.UNRELATED and subject != returned_by:
                    self._result_copies.add((subject, returned_by))
                elif self.arguments.identifies_person(verdict, subject):
                    self._found.add(subject)

    def _has_tag(self, meta_key: str) -> Q:
        return _any_of(Q(meta__contains={meta_key: [tag]}) for tag in self.tags)

    def _search_related_rows(self, jobs: models.QuerySet[Any]) -> None:
        """Search the jobs' attempts, steps, output and encrypted values for the texts."""
        if not self.texts:
            return
        for job_id, values in chain(
            self._read_related_rows(jobs),
            self._read_plain_output(jobs),
            read_encrypted(jobs),
            read_steps(jobs),
        ):
            if values is None:
                self.unreadable.add(f"job {job_id}")
            self.texts.search(walk(values), ("job", job_id))

    def _read_related_rows(self, jobs: models.QuerySet[Any]) -> Iterator[tuple[int, Any]]:
        """Yield a job's id and values, for the candidates among its attempts, steps and so on."""
        related_models = {location.model for location in locations_by_kind(ATTEMPT, PART)}
        for model in related_models - {OutputPiece}:
            parts = _with_text(model.objects.filter(job_id__in=_ids(jobs)))
            candidates = parts.filter(self._may_have_text)
            for row in candidates.values_list("job_id", *_searched_columns(model)):
                yield row[0], row[1:]

    def _read_plain_output(self, jobs: models.QuerySet[Any]) -> Iterator[tuple[int, str]]:
        """Yield a job's id and its unencrypted output, if that may have one of the texts."""
        # Output is stored in pieces, and a text may be split between two. So join them in order.
        pieces = OutputPiece.objects.order_by("claim", "step", "-in_step", "number")
        longest_words = [words[0] for words in self.texts.words.values()]
        for job_id in search_output(
            get_connection(),
            _ids(jobs),
            longest_words,
            self.texts.non_ascii_patterns,
            separators=RARE_SEPARATORS,
            characters=PLAIN_SEPARATORS,
            cores=self.texts.core_patterns,
            rough_pattern=self.texts.rough_pattern,
        ):
            # Only an encrypted piece has a ``plain_length``.
            job_pieces = pieces.filter(job_id=job_id, plain_length=None)
            yield job_id, "".join(job_pieces.values_list("text", flat=True))

    def _search_in_python(self, rows: models.QuerySet[Any], kind: str) -> None:
        """Search the jobs or schedules that SQL alone can't decide on.

        They may contain one of the texts, or their payload must be decoded first: it is encrypted,
        in a file, an email or a Celery message, or has fields, or positional or older arguments.
        """
        # ENCRYPTED_MARK occurs in every encrypted payload, and FILE_MARK in each that refers to a
        # file. Only a Celery task has a TASK_ID.
        is_candidate = (
            self._may_have_text | Q(_text__contains=ENCRYPTED_MARK) | Q(_text__contains=FILE_MARK)
        )
        if rows.model is not CronSchedule:
            is_candidate |= Q(meta__has_key=TASK_ID)
            is_candidate |= Q(job_name__in=EMAIL_JOBS, payload__has_key="content")
        if self.arguments:
            is_candidate |= Q(_text__regex=_HAS_POSITIONAL)
            is_candidate |= Q(_text__iregex=_NESTED + self.arguments.key_pattern)
            is_candidate |= _any_of(self.arguments.list_version_conditions(rows))
        for row in page_window(rows.filter(is_candidate), PAGE_SIZE):
            self._search_row(row, (kind, row.pk))

    def _search_row(self, row: Any, subject: Subject) -> None:
        """Search the columns of one job or schedule, its Celery result, and its payload."""
        values = {name: getattr(row, name) for name in _searched_columns(type(row))}
        # The payload has to be decoded, so it is searched last and only if needed.
        del values["payload"]
        meta = values.get("meta") or {}
        # Its random letters may contain a short name.
        meta.pop(RESULT_TOKEN, None)
        if TENANT_KEY in meta:
            # Remove the string that the tenant id stands for from meta. It may be one of the
            # texts, but that doesn't make the job the person's.
            self.tenant_keys.take_from(row.pk, meta)
        self.texts.search(walk([*values.values()]), subject, skipped_keys=meta)
        if self.arguments.is_in_data(meta.get(DATA), subject):
            self._found.add(subject)
        is_celery_task = TASK_ID in meta
        if is_celery_task:
            task_id = str(meta[TASK_ID])
            self._job_by_celery_result[CELERY_RESULT, task_id] = subject
            if task_id in self.tasks.matching_results:
                self._found.add(subject)
        if subject not in self._found:
            self._search_payload(row, subject, is_celery_task=is_celery_task)

    def _search_payload(self, row: Any, subject: Subject, *, is_celery_task: bool) -> None:
        """Decode a row's payload, and search it for the texts and the arguments.

        If nothing matches, note any part that couldn't be read, because it may hide a match.
        """
        kind, row_id = subject
        label = f"{kind} {row_id}"
        try:
            payload, file_problems = read_payload(row)
            payload = _with_mail_decoded(payload, row.job_name)
        except (EncryptionKeyMissing, UndecodablePayload):
            self.unreadable.add(label)
            return
        message = read_message(payload, allows_custom_serializers=True) if is_celery_task else None
        argument_dicts = self.arguments.read_argument_dicts(payload, row, subject)
        # ``is_in_message`` searches a readable Celery message for the texts itself.
        has_readable_message = message and message.headers
        if not has_readable_message:
            argument_names = {name for arguments in argument_dicts for name in arguments}
            self.texts.search(walk(payload), subject, skipped_keys=argument_names)
        is_in_message = message and self.tasks.is_in_message(message, subject)
        # The fields of a message's envelope are Celery's own.
        if is_in_message or (not message and self.arguments.is_in(argument_dicts, subject)):
            self._found.add(subject)
        elif subject not in self.texts.matches:
            if message and isinstance(message.body, bytes):
                self.undecoded.add(label)
            for problem in file_problems:
                self.unreadable.add(label)
                self.lost_files.add(f"Job {row.pk}: {problem}")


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


def _with_mail_decoded(payload: Any, job_name: str) -> Any:
    """Return a payload in which the content of an unsent email can be searched.

    Raises:
        UndecodablePayload: the content is damaged.
    """
    if job_name not in EMAIL_JOBS or not (isinstance(payload, dict) and payload.get("content")):
        return payload
    # Importing the mail package declares its jobs, so leave that to sites that have some.
    read_content = import_string("django_pgjobs.mail.search.read_content")
    try:
        return payload | {"content": read_content(payload["content"])}
    except Exception as error:
        raise UndecodablePayload("The email's content can't be decoded.") from error


class _HasCore(Func):
    """Whether a text matches one of the ILIKE patterns once its separators are removed."""

    template = "(%(expressions)s::text[]))"
    arg_joiner = " ILIKE ANY ("

    def __init__(self, text: F, patterns: list[str]) -> None:
        empty = Value("")
        plain = Func(text, Value(RARE_SEPARATORS), empty, Value("gi"), function="regexp_replace")
        bare = Func(plain, Value(PLAIN_SEPARATORS), empty, function="translate")
        super().__init__(bare, Value(patterns), output_field=models.BooleanField())


def _may_contain(texts: Texts) -> Q:
    """Return the condition for candidates. ``Texts.search`` decides whether one really matches.

    It applies to rows that have been through ``_with_text``.
    """
    # Not a pattern for each name: PostgreSQL caches only 32, and would compile them for each row.
    condition = _any_of(
        Q(*(Q(_text__icontains=word) for word in words)) for words in texts.words.values()
    )
    for pattern in texts.non_ascii_patterns:
        condition |= Q(_text__iregex=pattern)
    if texts.core_patterns:
        may_have_core = Q(_text__iregex=texts.rough_pattern)
        condition |= may_have_core & Q(_HasCore(F("_text"), texts.core_patterns))
    return condition


def _any_of(conditions: Iterable[Q]) -> Q:
    """Join conditions with OR. Unlike an empty Q, the result matches nothing if there are none."""
    return Q(Q(pk__in=[]), *conditions, _connector=Q.OR)


def _ids(rows: models.QuerySet[Any]) -> Any:
    return rows.values_list("pk", flat=True)


def _searched_columns(model: type[Any]) -> list[str]:
    columns = location_for_table(model._meta.db_table).columns
    return [name for name in columns if name != _UNSEARCHED_COLUMN]


def _with_text(rows: models.QuerySet[Any]) -> Any:
    """Annotate rows with ``_text``, the joined columns that may hold personal data."""
    text_field: Any = models.TextField()
    columns = [Cast(name, text_field) for name in _searched_columns(rows.model)]
    return rows.alias(
        _text=Func(Value(" "), *columns, function="concat_ws", output_field=text_field)
    )
