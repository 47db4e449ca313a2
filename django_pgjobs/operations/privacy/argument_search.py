"""The part of an erasure's search that matches arguments by name, such as ``customer_id=42``.

An argument may be stored at the top of a payload, in a Django task's ``args`` or ``kwargs``, or in
an outbox event's data, and ``upcast`` may rename it. It may also be a field in any other value of
a job: in a dict, or in a *typed* value, which is an object such as a dataclass.

A *subject* is what holds a value, such as ``("job", 7)``. A *doubtful* match may be someone else's
data, so it is reported but not erased.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cache
from typing import Any, Final

from django.db.models import F, JSONField, Q, QuerySet, Value
from django.db.models.fields.json import KeyTransform

from ...arguments.codec import TYPED, split_tag
from ...arguments.payloads import decode_stored, encode_value
from ...arguments.task_arguments import KWARGS
from ...definitions.django_tasks import positional_values
from ...definitions.registry import registry
from ...handler.typed_results import is_typed
from ...models import CronSchedule
from ...schema.job_meta import OLDER_JOB
from ...states import EVENT_JOBS
from .field_search import FieldSearch, Verdict
from .spellings import Spellings
from .texts import Subject

#: The payload key of an outbox event's data.
_EVENT_DATA: Final = "data"


class ArgumentSearch:
    """Matches payloads and results against the person's arguments. It is false if there are none.

    Args:
        wanted: the name and the value of each argument to search for.

    Attributes:
        doubtful: the subjects with a match that may be someone else's.
    """

    def __init__(self, wanted: Sequence[tuple[str, Spellings]]) -> None:
        self.wanted = wanted
        self._fields = FieldSearch(wanted, Spellings.matches)
        self.doubtful: set[Subject] = set()
        # Cached, because each lookup of a missing task would try to import it again.
        self._load_definition = cache(registry.load)

    def __bool__(self) -> bool:
        return bool(self.wanted)

    def list_exact_conditions(self) -> list[Q]:
        """Return conditions that each select the rows with an argument, spelled as given."""
        of_jobs = [{name: stored} for name, value in self.wanted for stored in value.stored]
        of_tasks: list[Any] = [{KWARGS: arguments} for arguments in of_jobs]
        # These are already encoded. Value() keeps the payload's lookup from encoding them again.
        return [
            Q(payload__contains=Value(arguments, JSONField())) for arguments in of_jobs + of_tasks
        ]

    @property
    def key_pattern(self) -> str:
        """Matches, ignoring case, JSON text that may have an argument as a field."""
        return self._fields.key_pattern

    def list_version_conditions(self, rows: QuerySet[Any]) -> Iterator[Q]:
        """Yield conditions that select the rows with arguments of an earlier version."""
        if rows.model is not CronSchedule:
            yield Q(meta__has_key=OLDER_JOB)
        for name in rows.order_by().values_list("job_name", flat=True).distinct():
            definition = self._load_definition(name)
            if definition and definition.payload_version > 1:
                yield Q(job_name=name, payload_version__lt=definition.payload_version)

    def find_in_any_spelling(self, rows: QuerySet[Any], kind: str) -> Iterator[Subject]:
        """Yield the subjects of this kind that have an argument by name, in plain text."""
        # The rows to read, and where in their payload the arguments are.
        sources = (
            (rows, F("payload")),
            (rows, KeyTransform(KWARGS, "payload")),
            (rows.filter(job_name__in=EVENT_JOBS), KeyTransform(_EVENT_DATA, "payload")),
        )
        for name, spellings in self.wanted:
            for candidates, arguments in sources:
                values = candidates.annotate(_value=KeyTransform(name, arguments))
                present = values.filter(_value__isnull=False).values_list("pk", "_value")
                for pk, value in present:
                    if spellings.matches(value):
                        yield kind, pk
                    elif spellings.resembles(value):
                        self.doubtful.add((kind, pk))

    def read_argument_dicts(
        self, payload: Any, row: Any, subject: Subject
    ) -> list[dict[str, Any]]:
        """Return the arguments in a row's decrypted payload by name, in a dict for each place."""
        return [
            *_argument_dicts_in(payload, row.job_name),
            self._name_positional(payload, row.job_name, subject),
            self._upcast(payload, row, subject),
        ]

    def _upcast(self, payload: Any, row: Any, subject: Subject) -> dict[str, Any]:
        """Return the arguments of an earlier version under their current names."""
        if not (self.wanted and isinstance(payload, dict)):
            return {}
        # The hook of an older job has that job's arguments.
        meta = getattr(row, "meta", None) or {}
        name, version = meta.get(OLDER_JOB) or (row.job_name, row.payload_version)
        definition = self._load_definition(name)
        if definition is None or version >= definition.payload_version:
            return {}
        # The project's upcast may raise anything.
        with suppress(Exception):
            if definition.upcast:
                current = definition.upcasted(decode_stored(payload), version)
                return dict(json.loads(encode_value(current, "arguments")))
        # Nothing says what an argument that the handler doesn't have is called today.
        former_names = payload.keys() - definition.call_signature.parameters.keys()
        self._doubt_unnamed([payload[former] for former in former_names], subject)
        return {}

    def _doubt_unnamed(self, values: Sequence[Any], subject: Subject) -> None:
        if any(spellings.matches(value) for _, spellings in self.wanted for value in values):
            self.doubtful.add(subject)

    def _name_positional(self, payload: Any, job_name: str, subject: Subject) -> dict[str, Any]:
        """Return a Django task's arguments by name, if some were passed by position."""
        args = positional_values(payload) if isinstance(payload, dict) else None
        if not (args and self.wanted):
            return {}
        if definition := self._load_definition(job_name):
            return definition.by_name(payload)
        # Without the task's code, nothing says which parameter has the value.
        self._doubt_unnamed(args, subject)
        return {}

    def is_in(self, argument_dicts: list[dict[str, Any]], subject: Subject) -> bool:
        """Return whether one of a subject's arguments matches, or a field in one."""
        for arguments in argument_dicts:
            for name, spellings in self.wanted:
                if name in arguments and spellings.matches(arguments[name]):
                    return True
        values = [value for arguments in argument_dicts for value in arguments.values()]
        objects = [data for tag, data in map(split_tag, values) if tag == TYPED]
        verdict = max(
            self._fields.judge_objects(objects), self._fields.judge_dicts(argument_dicts)
        )
        return self.identifies_person(verdict, subject)

    def judge_result(self, result: Any) -> Verdict:
        """Judge a result, given as decrypted and parsed JSON, by its fields."""
        judge = self._fields.judge_objects if is_typed(result) else self._fields.judge_dicts
        return judge(result)

    def is_in_data(self, data: Any, subject: Subject, *, is_sure: bool = True) -> bool:
        """Return whether a field in plain data matches. Unless ``is_sure``, it is doubtful."""
        verdict = self._fields.judge_dicts(data) if self.wanted else Verdict.UNRELATED
        return self.identifies_person(
            verdict if is_sure else min(verdict, Verdict.DOUBTFUL), subject
        )

    def identifies_person(self, verdict: Verdict, subject: Subject) -> bool:
        """Return whether the verdict on a subject is a match, and note it if it is doubtful."""
        if verdict is Verdict.DOUBTFUL:
            self.doubtful.add(subject)
        return verdict is Verdict.MATCH


def _argument_dicts_in(payload: Any, job_name: str = "") -> Iterator[dict[str, Any]]:
    """Yield the dicts in a payload whose keys are the names of arguments."""
    if isinstance(payload, dict):
        yield payload
        yield from _argument_dicts_in(payload.get(KWARGS))
        if job_name in EVENT_JOBS:
            yield from _argument_dicts_in(payload.get(_EVENT_DATA))
