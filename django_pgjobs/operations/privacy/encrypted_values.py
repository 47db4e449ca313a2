"""Find the results, cursors, output and logs in stored rows, for key rotation and erasure.

Each table stores these values in its own format, and has a ``ValueTable`` that knows the format.
``table.map_values(row, visit)`` calls ``visit`` with each value in the row. It returns the row's
columns, with each value replaced by what ``visit`` has returned. It writes nothing.

- Key rotation passes a ``visit`` that re-encrypts the value, and stores the returned columns.
- Erasure calls the ``read_…`` functions at the end of this module. They pass a ``visit`` that only
  collects the values, and ignore the returned columns.

A *cursor* is the checkpoint that a handler has saved. A result that is *wrapped*, because it
contains NUL, is as opaque to SQL as a ciphertext, so erasure reads it like one.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import Any, Final, NamedTuple

from django.db.models import Q, QuerySet, TextField
from django.db.models.expressions import RawSQL
from django.db.models.functions import Cast

from ...arguments.codec import NOT_STORED_TAG
from ...arguments.payloads import WRAPPED_NOTICE, is_wrapped
from ...arguments.version_stamps import unstamp_value
from ...definitions.privacy.encryption import ENCRYPTED_MARK
from ...handler.encryption import (
    CURSOR,
    DECRYPTION_ERRORS,
    LOG,
    OUTPUT,
    RESULT,
    ValueCipher,
    is_ciphertext,
    parse_log,
)
from ...handler.steps.values import StepCipher
from ...models import CompletedJob, JobAttempt, JobCursor
from ...models.internal import BatchOutcome, JobDependency, OutputPiece
from ...models.jobs import id_of_completing_job
from ...models.steps import VALUE_COLUMNS, JobStep
from .paging import page_rows, page_window

_PAGE_SIZE: Final = 100


class StoredValue(NamedTuple):
    """One result, cursor, piece of output or log."""

    #: The cipher for this kind of value: RESULT, CURSOR, OUTPUT or LOG.
    cipher: ValueCipher
    #: The job that produced it. None for a result of Celery's backend.
    job_id: int | None
    #: The value as parsed JSON, encrypted or not.
    stored: Any
    #: Set for a copy of a result that is stored with the name of its job.
    job_name: str | None = None


#: Takes a value, and returns what to store instead.
Visit = Callable[[StoredValue], Any]


def _visit_log(job_id: int, stored: str | None, visit: Visit) -> Any:
    """Visit a log. Its column is text, so a ciphertext is stored there as JSON."""
    log = visit(StoredValue(LOG, job_id, parse_log(stored)))
    return json.dumps(log) if is_ciphertext(log) else log


def _visit_job(row: Any, visit: Visit) -> dict[str, Any]:
    result = visit(StoredValue(RESULT, row.pk, row.result))
    return {"result": result, "log": _visit_log(row.pk, row.log, visit)}


def _visit_attempt(row: Any, visit: Visit) -> dict[str, Any]:
    return {"log": _visit_log(row.job_id, row.log, visit)}


def _visit_cursor(row: Any, visit: Visit) -> dict[str, Any]:
    """Visit a job's cursor, or the result and log in the receipt that is stored in its place.

    A receipt records that an atomic job has committed.
    """
    match row.cursor:
        case {"$receipt": [result_json, log], **other_keys} if not other_keys:
            result = visit(StoredValue(RESULT, row.pk, json.loads(result_json or "null")))
            if is_ciphertext(result):
                result_json = json.dumps(result)
            return {"cursor": {"$receipt": [result_json, _visit_log(row.pk, log, visit)]}}
    return {"cursor": visit(StoredValue(CURSOR, row.pk, row.cursor))}


def _visit_output(row: Any, visit: Visit) -> dict[str, Any]:
    """Visit one piece of a job's output. Only an encrypted piece has a ``plain_length``."""
    stored = json.loads(row.text) if row.plain_length else row.text
    piece = visit(StoredValue(OUTPUT, row.job_id, stored))
    if not is_ciphertext(piece):
        return {}
    return {"text": json.dumps(piece), "plain_length": row.plain_length or len(row.text)}


def _visit_wait(row: Any, visit: Visit) -> dict[str, Any]:
    """Visit the results of the jobs that a workflow's step has waited for.

    The step stores them in one list, which may be encrypted as a whole too.
    """
    # ``owner`` has the cipher for the steps of the waiting job.
    owner = StepCipher(row.job_id, row.tenant_id)
    before = owner.decrypt(row.name, row.result) or []
    after = [
        [job_id, name, status, visit(StoredValue(RESULT, job_id, result, name)), error]
        for job_id, name, status, result, error in before
    ]
    if after == before:
        return {}
    text = json.dumps(after, ensure_ascii=False)
    was_encrypted = is_ciphertext(unstamp_value(row.result))
    return {"result": owner.encrypt(row.name, text, encrypts=was_encrypted)}


def _visit_dependency(row: Any, visit: Visit) -> dict[str, Any]:
    return {"result": visit(StoredValue(RESULT, row.parent_id, row.result))}


def _visit_batch_outcome(row: Any, visit: Visit) -> dict[str, Any]:
    return {"result": visit(StoredValue(RESULT, row.job_id, row.result, row.job_name))}


class ValueTable(NamedTuple):
    """A table that holds results, cursors, output or logs.

    Attributes:
        key: the first column of an index, by which the table is read. It holds the id of the job
            or batch that a row belongs to.
        condition: selects the rows that have a value.
        map_values: the table's ``_visit_…`` function. See the module's docstring.
        columns: if given, only these are read. An erasure in a project's data migration may run
            before the table's newer columns exist.
    """

    model: type[Any]
    key: str
    condition: Q
    map_values: Callable[[Any, Visit], dict[str, Any]]
    columns: tuple[str, ...] = ()

    def with_values(self, rows: QuerySet[Any]) -> QuerySet[Any]:
        """Return those of the table's rows that have a value."""
        rows = rows.filter(self.condition)
        return rows.only(*self.columns) if self.columns else rows

    def read(self) -> Iterator[Any]:
        """Yield all rows with a value."""
        return page_rows(self.with_values(self.model.objects.all()), _PAGE_SIZE, self.key)

    def select_row(self, row: Any) -> QuerySet[Any]:
        """Return a queryset of one row."""
        rows: QuerySet[Any] = self.model.objects.filter(pk=row.pk)
        return rows.filter(**{self.key: getattr(row, self.key)})


_HAS_RESULT: Final = Q(result__isnull=False)
_HAS_LOG: Final = Q(log__isnull=False)
_IS_WAIT_FOR_JOBS: Final = _HAS_RESULT & Q(kind__in=["job", "batch"])
#: The tables with the values of a job itself.
_OWN_VALUES: Final = (
    ValueTable(JobCursor, "job_id", Q(cursor__isnull=False), _visit_cursor),
    ValueTable(CompletedJob, "id", _HAS_RESULT | _HAS_LOG, _visit_job),
    ValueTable(JobAttempt, "job_id", _HAS_LOG, _visit_attempt),
    ValueTable(OutputPiece, "job_id", ~Q(text=""), _visit_output),
    ValueTable(JobStep, "job_id", _IS_WAIT_FOR_JOBS, _visit_wait, columns=("tenant_id", "result")),
)
#: The tables that keep a copy of a job's result for its batch or its dependents.
_COPIES: Final = (
    ValueTable(
        BatchOutcome, "batch_id", _HAS_RESULT, _visit_batch_outcome, columns=("job_name", "result")
    ),
    ValueTable(JobDependency, "job_id", _HAS_RESULT, _visit_dependency),
)
VALUE_TABLES: Final = (*_OWN_VALUES, *_COPIES)


def read_encrypted(jobs: QuerySet[Any]) -> Iterator[tuple[int, list[Any] | None]]:
    """Yield the id of a job and its decrypted values, or None if they are unreadable."""
    # One array as text takes Django and psycopg much less time than thousands of values.
    ids = "{" + ",".join(map(str, jobs.values_list("pk", flat=True))) + "}"
    wanted = RawSQL("SELECT unnest(%s::bigint[])", [ids])
    for table in _OWN_VALUES:
        # Most jobs have no value in most tables, so read pages of only those that do.
        rows = table.model.objects.filter(table.condition, **{f"{table.key}__in": wanted})
        keys = sorted(rows.order_by().values_list(table.key, flat=True).distinct())
        for start in range(0, len(keys), _PAGE_SIZE):
            yield from _read_table(table, keys[start : start + _PAGE_SIZE])


def _read_table(table: ValueTable, ids: list[int]) -> Iterator[tuple[int, list[Any] | None]]:
    """Like ``read_encrypted``, for one table and one page of jobs."""
    rows = table.with_values(table.model.objects.filter(**{f"{table.key}__in": ids}))
    if table.model is OutputPiece:
        yield from _read_output(table, rows)
    else:
        for row in rows:
            yield getattr(row, table.key), _decrypt_values(table, row)


def _read_output(table: ValueTable, rows: QuerySet[Any]) -> Iterator[tuple[int, list[Any] | None]]:
    """Like ``read_encrypted``, for pieces of output."""
    # A person's name can be split between two pieces. So join each job's pieces in order, as the
    # statement search_output does for plain text.
    pieces_by_job = defaultdict[int, list[str]](list)
    encrypted = rows.exclude(plain_length=None)
    for row in encrypted.order_by("claim", "step", "-in_step", "number"):
        values = _decrypt_values(table, row)
        if values is None:
            yield row.job_id, None
        pieces_by_job[row.job_id] += values or ()
    for job_id, pieces in pieces_by_job.items():
        yield job_id, ["".join(pieces)]


def read_encrypted_copies() -> Iterator[tuple[QuerySet[Any], list[Any] | None]]:
    """Like ``read_encrypted``, for the copies of results, which can outlive their job.

    Instead of a job's id, this yields a queryset of the row that has the copy.
    """
    wrapped = Q(**{f"result__{NOT_STORED_TAG}__startswith": WRAPPED_NOTICE})
    for table in _COPIES:
        only_encrypted = table._replace(condition=Q(result__has_key="$encrypted") | wrapped)
        for row in only_encrypted.read():
            yield table.select_row(row), _decrypt_values(table, row)


def read_typed_results(
    rows: QuerySet[Any], key_pattern: str
) -> Iterator[tuple[int, dict[int, Any] | None]]:
    """Yield the id of each row's job or batch, and its results that may have such a key.

    The results are still encoded, and keyed by the id of the job that returned them. None means
    that the row is unreadable.
    """
    table = next(table for table in VALUE_TABLES if table.model is rows.model)
    column = "cursor" if rows.model is JobCursor else "result"
    candidates = _select_candidates(table.with_values(rows), column, key_pattern)
    for row in page_rows(candidates, _PAGE_SIZE, table.key):
        yield getattr(row, table.key), _read_typed(table, row)


def read_cursors(jobs: QuerySet[Any], key_pattern: str) -> Iterator[tuple[int, list[Any] | None]]:
    """Like ``read_steps``, for cursors."""
    rows = JobCursor.objects.filter(job_id__in=jobs.values("pk"))
    for row in page_window(_select_candidates(rows, "cursor", key_pattern), _PAGE_SIZE):
        try:
            yield row.pk, [CURSOR.decrypt(row.pk, row.cursor)]
        except DECRYPTION_ERRORS:
            yield row.pk, None


def read_steps(
    jobs: QuerySet[Any], key_pattern: str | None = None
) -> Iterator[tuple[int, list[Any] | None]]:
    """Yield a job's id and the values of its steps and messages, or None if one is unreadable.

    Without ``key_pattern``, only encrypted values are read. With it, so are those that may have
    such a key, but not the results of other jobs that a step has waited for.
    """
    values_by_job = defaultdict[int, list[Any]](list)
    for model, column in VALUE_COLUMNS:
        rows = model.objects.filter(job_id__in=jobs.values("pk"))
        if key_pattern and model is JobStep:
            rows = rows.exclude(_IS_WAIT_FOR_JOBS)
        stored = _select_candidates(rows, column, key_pattern)
        for job_id, tenant, name, text in stored.values_list(
            "job_id", "tenant_id", "name", column
        ):
            try:
                values_by_job[job_id].append(StepCipher(job_id, tenant).decrypt(name, text))
            except DECRYPTION_ERRORS:
                yield job_id, None
    yield from values_by_job.items()


def _select_candidates(rows: QuerySet[Any], column: str, key_pattern: str | None) -> QuerySet[Any]:
    """Return the rows whose column is encrypted, or matches the pattern."""
    condition = Q(_stored__contains=ENCRYPTED_MARK)
    if key_pattern:
        condition |= Q(_stored__iregex=key_pattern)
    candidates: QuerySet[Any] = rows.alias(_stored=Cast(column, TextField())).filter(condition)
    return candidates


def _read_typed(table: ValueTable, row: Any) -> dict[int, Any] | None:
    """Return a row's results with objects or dicts by job id, or None if it is unreadable."""
    results: dict[Any, Any] = {}
    # A job that completed without running has the result of the job that did its work.
    predecessor_id = id_of_completing_job(row)

    def collect(value: StoredValue) -> Any:
        if value.cipher is RESULT:
            result = RESULT.decrypt(value.job_id, value.stored)
            if isinstance(result, dict | list):
                results[predecessor_id or value.job_id] = result
        return value.stored

    try:
        table.map_values(row, collect)
    except DECRYPTION_ERRORS:
        return None
    return results


def _decrypt_values(table: ValueTable, row: Any) -> list[Any] | None:
    """Return the plaintext of a row's encrypted values, or None if one is unreadable."""
    values = []

    def collect(value: StoredValue) -> Any:
        if is_ciphertext(value.stored) or is_wrapped(value.stored):
            values.append(value.cipher.decrypt(value.job_id, value.stored))
        return value.stored

    try:
        table.map_values(row, collect)
    except DECRYPTION_ERRORS:
        return None
    return values
