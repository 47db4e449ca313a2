"""Find the results, cursors, output and logs in stored rows, for key rotation and erasure.

Each table stores these values in its own way. A ``ValueTable`` describes one table. Its
``rewrite`` is one of the ``_visit_…`` functions, and knows the table's format. That function
passes each value in a row to a ``visit`` callback, and returns the columns with the callback's
return values in their place. Key rotation passes a callback that re-encrypts the value. Erasure
passes one that only collects it, and ignores the returned columns.

A *cursor* is the checkpoint that a handler has saved. A *typed result* is one that a handler
returned as an object, such as a dataclass.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import Any, Final, NamedTuple

from django.db.models import Q, QuerySet, TextField
from django.db.models.functions import Cast

from ...definitions.arguments.codec import UNKEPT
from ...definitions.arguments.encryption import ENCRYPTED_MARK
from ...definitions.arguments.old_workers import unguard_value
from ...definitions.attempts.encryption import (
    CURSOR,
    LOG,
    OUTPUT,
    RESULT,
    UNREADABLE,
    ValueCipher,
    is_ciphertext,
    parse_log,
)
from ...definitions.attempts.typed_results import is_typed
from ...definitions.steps.values import Owner
from ...models import CompletedJob, JobAttempt, JobCursor
from ...models.internal import BatchOutcome, JobDependency, OutputPiece
from ...models.jobs import id_of_completing_job
from ...models.steps import JobStep
from .paging import page_rows

_PAGE: Final = 100


class StoredValue(NamedTuple):
    """A stored value as parsed JSON, encrypted or not.

    ``job_name`` is set for a copy of a result that is stored with the name of its job.
    """

    #: The cipher for this kind of value: RESULT, CURSOR, OUTPUT or LOG.
    encrypt: ValueCipher
    #: None for a result of Celery's backend.
    job_id: int | None
    stored: Any
    job_name: str | None = None


#: Takes a value, and returns what to store instead.
Visit = Callable[[StoredValue], Any]


def _visit_log(job_id: int, stored: str | None, visit: Visit) -> Any:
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
        case {"$receipt": [text, log], **others} if not others:
            result = visit(StoredValue(RESULT, row.pk, json.loads(text or "null")))
            text = json.dumps(result) if is_ciphertext(result) else text
            return {"cursor": {"$receipt": [text, _visit_log(row.pk, log, visit)]}}
    return {"cursor": visit(StoredValue(CURSOR, row.pk, row.cursor))}


def _visit_output(row: Any, visit: Visit) -> dict[str, Any]:
    """Visit one piece of a job's output. Only an encrypted piece has a ``plain_length``."""
    stored = json.loads(row.text) if row.plain_length else row.text
    text = visit(StoredValue(OUTPUT, row.job_id, stored))
    if not is_ciphertext(text):
        return {}
    return {"text": json.dumps(text), "plain_length": row.plain_length or len(row.text)}


def _visit_wait(row: Any, visit: Visit) -> dict[str, Any]:
    """Visit the results of the jobs that a workflow's step has waited for.

    The step stores them in one list, which may be encrypted as a whole too.
    """
    # The owner encrypts and decrypts values for this job alone.
    owner = Owner(row.job_id, row.tenant_id)
    before = owner.decrypt(row.name, row.result) or []
    after = [
        [job_id, name, status, visit(StoredValue(RESULT, job_id, result, name)), error]
        for job_id, name, status, result, error in before
    ]
    if after == before:
        return {}
    text = json.dumps(after, ensure_ascii=False)
    was_encrypted = is_ciphertext(unguard_value(row.result))
    return {"result": owner.encrypt(row.name, text, encrypts=was_encrypted)}


def _visit_dependency(row: Any, visit: Visit) -> dict[str, Any]:
    return {"result": visit(StoredValue(RESULT, row.parent_id, row.result))}


def _visit_batch(row: Any, visit: Visit) -> dict[str, Any]:
    return {"result": visit(StoredValue(RESULT, row.job_id, row.result, row.job_name))}


class ValueTable(NamedTuple):
    """A table that holds results, cursors, output or logs.

    Attributes:
        key: the first column of an index.
        condition: selects the rows that have a value.
        rewrite: visits each value in a row, and returns the columns to store.
        columns: what ``rewrite`` reads, if the table has columns that an erasure in a project's
            data migration may not find yet.
    """

    model: type[Any]
    key: str
    condition: Q
    rewrite: Callable[[Any, Visit], dict[str, Any]]
    columns: tuple[str, ...] = ()

    def select(self, rows: QuerySet[Any]) -> QuerySet[Any]:
        """Return those of the table's rows that have a value."""
        rows = rows.filter(self.condition)
        return rows.only(*self.columns) if self.columns else rows

    def read(self) -> Iterator[Any]:
        """Yield all rows with a value."""
        return page_rows(self.select(self.model.objects.all()), _PAGE, self.key)

    def find(self, row: Any) -> QuerySet[Any]:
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
    ValueTable(JobStep, "job_id", _IS_WAIT_FOR_JOBS, _visit_wait, ("tenant_id", "result")),
)
#: The tables that keep a copy of a job's result for its batch or its dependents.
_COPIES: Final = (
    ValueTable(BatchOutcome, "batch_id", _HAS_RESULT, _visit_batch, ("job_name", "result")),
    ValueTable(JobDependency, "job_id", _HAS_RESULT, _visit_dependency),
)
VALUE_TABLES: Final = (*_OWN_VALUES, *_COPIES)


def read_encrypted(jobs: QuerySet[Any]) -> Iterator[tuple[int, list[Any] | None]]:
    """Yield the id of a job and its decrypted values, or None if they are unreadable."""
    ids = list(jobs.values_list("pk", flat=True))
    for start in range(0, len(ids), _PAGE):
        for holder in _OWN_VALUES:
            yield from _read_table(holder, ids[start : start + _PAGE])


def _read_table(holder: ValueTable, ids: list[int]) -> Iterator[tuple[int, list[Any] | None]]:
    """Like ``read_encrypted``, for one table and one page of jobs."""
    rows = holder.select(holder.model.objects.filter(**{f"{holder.key}__in": ids}))
    if holder.model is not OutputPiece:
        yield from ((getattr(row, holder.key), _decrypt_values(holder, row)) for row in rows)
        return
    # Output is stored in pieces, and a person's name can be split between two of them. So join
    # each job's pieces in order, as the statement search_output does for plain text.
    pieces = defaultdict[int, list[str]](list)
    for row in rows.exclude(plain_length=None).order_by("claim", "step", "-in_step", "number"):
        values = _decrypt_values(holder, row)
        if values is None:
            yield row.job_id, None
        pieces[row.job_id] += values or ()
    yield from ((job_id, ["".join(texts)]) for job_id, texts in pieces.items())


def read_encrypted_copies() -> Iterator[tuple[QuerySet[Any], list[Any] | None]]:
    """Like ``read_encrypted``, for each row that keeps the result of a deleted job."""
    for holder in _COPIES:
        only_encrypted = holder._replace(condition=Q(result__has_key="$encrypted"))
        for row in only_encrypted.read():
            yield holder.find(row), _decrypt_values(holder, row)


def read_typed_results(rows: QuerySet[Any]) -> Iterator[tuple[int, dict[int, Any] | None]]:
    """Yield the id of each row's job or batch, and the typed results in that row.

    The results are still encoded, and keyed by the id of the job that returned them. None means
    that the row is unreadable.
    """
    holder = next(holder for holder in VALUE_TABLES if holder.model is rows.model)
    column = "cursor" if rows.model is JobCursor else "result"
    rows = holder.select(rows).alias(_stored=Cast(column, TextField()))
    # A typed result is stored under the tag UNKEPT. An encrypted value (ENCRYPTED_MARK) may hide
    # one.
    candidates = rows.filter(Q(_stored__contains=UNKEPT) | Q(_stored__contains=ENCRYPTED_MARK))
    for row in page_rows(candidates, _PAGE, holder.key):
        yield getattr(row, holder.key), _read_typed(holder, row)


def _read_typed(holder: ValueTable, row: Any) -> dict[int, Any] | None:
    """Return the typed results in one row by job id, or None if the row is unreadable."""
    results: dict[Any, Any] = {}
    # A job that completed without running has the result of the job that did its work.
    predecessor_id = id_of_completing_job(row)

    def collect(value: StoredValue) -> Any:
        if value.encrypt is RESULT:
            result = RESULT.decrypt(value.job_id, value.stored)
            if is_typed(result):
                results[predecessor_id or value.job_id] = result
        return value.stored

    try:
        holder.rewrite(row, collect)
    except UNREADABLE:
        return None
    return results


def _decrypt_values(holder: ValueTable, row: Any) -> list[Any] | None:
    """Return the plaintext of a row's encrypted values, or None if one is unreadable."""
    values = []

    def collect(value: StoredValue) -> Any:
        if is_ciphertext(value.stored):
            values.append(value.encrypt.decrypt(value.job_id, value.stored))
        return value.stored

    try:
        holder.rewrite(row, collect)
    except UNREADABLE:
        return None
    return values
