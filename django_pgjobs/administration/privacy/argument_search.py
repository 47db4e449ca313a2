"""The part of an erasure's search that matches arguments by name, such as ``customer_id=42``.

An argument may be stored at the top of a payload, in a Django task's ``args`` or ``kwargs``, or in
an outbox event's data. It may also be a field of a *typed* argument or result, which is an object
such as a dataclass.

A *subject* is what holds a value, such as ``("job", 7)``. A *doubtful* match may be someone else's
data, so it is reported but not erased.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cache
from typing import Any, Final

from django.db.models import F, JSONField, Q, QuerySet, Value
from django.db.models.fields.json import KeyTransform

from ...definitions.arguments.codec import TYPED, split_tag
from ...definitions.arguments.task_arguments import KWARGS
from ...definitions.django_tasks import positional_values
from ...definitions.registry import registry
from ...states import EVENT_JOBS
from .spellings import Spellings
from .task_formats import walk
from .texts import Subject

#: The payload key of an outbox event's data.
_EVENT_DATA: Final = "data"

#: Any class may have these fields, so their names don't say whether 42 is a person or a product.
_GENERIC_FIELDS: Final = ("id", "pk")


class ArgumentSearch:
    """Matches payloads and results against the person's arguments. It is false if there are none.

    Args:
        wanted: the name and the value of each argument to search for.

    Attributes:
        doubtful: the subjects with a match that may be someone else's.
    """

    def __init__(self, wanted: Sequence[tuple[str, Spellings]]) -> None:
        self._wanted = wanted
        self.doubtful: set[Subject] = set()
        # Cached, because each lookup of a missing task would try to import it again.
        self._load_definition = cache(registry.load)

    def __bool__(self) -> bool:
        return bool(self._wanted)

    def list_exact_conditions(self) -> list[Q]:
        """Return conditions that each select the rows with an argument, spelled as given."""
        of_jobs = [{name: stored} for name, value in self._wanted for stored in value.stored]
        of_tasks: list[Any] = [{KWARGS: arguments} for arguments in of_jobs]
        # These are already encoded. Value() keeps the payload's lookup from encoding them again.
        return [
            Q(payload__contains=Value(arguments, JSONField())) for arguments in of_jobs + of_tasks
        ]

    def find_in_any_spelling(self, rows: QuerySet[Any]) -> Iterator[Any]:
        """Yield the ids of the rows that have one of the arguments by name, in plain text."""
        # The rows to read, and where in their payload the arguments are.
        sources = (
            (rows, F("payload")),
            (rows, KeyTransform(KWARGS, "payload")),
            (rows.filter(job_name__in=EVENT_JOBS), KeyTransform(_EVENT_DATA, "payload")),
        )
        for name, spellings in self._wanted:
            for candidates, arguments in sources:
                values = candidates.annotate(_value=KeyTransform(name, arguments))
                present = values.filter(_value__isnull=False).values_list("pk", "_value")
                yield from (pk for pk, value in present if spellings.matches(value))

    def read_argument_dicts(
        self, payload: Any, job_name: str, subject: Subject
    ) -> list[dict[str, Any]]:
        """Return the arguments in a decrypted payload by name, in one dict for each place."""
        return [
            *_argument_dicts_in(payload, job_name),
            self._name_positional(payload, job_name, subject),
        ]

    def _name_positional(self, payload: Any, job_name: str, subject: Subject) -> dict[str, Any]:
        """Return a Django task's arguments by name, if some were passed by position."""
        args = positional_values(payload) if isinstance(payload, dict) else None
        if not (args and self._wanted):
            return {}
        if definition := self._load_definition(job_name):
            return definition.by_name(payload)
        # Without the task's code, nothing says which parameter has the value.
        if any(spellings.matches(value) for _, spellings in self._wanted for value in args):
            self.doubtful.add(subject)
        return {}

    def is_in(self, arguments: dict[str, Any], subject: Subject) -> bool:
        """Return whether one of a subject's arguments matches, or a field of a typed one."""
        for name, spellings in self._wanted:
            if name in arguments and spellings.matches(arguments[name]):
                return True
        objects = [data for tag, data in map(split_tag, arguments.values()) if tag == TYPED]
        return self.identifies_person(self.find_matching_fields(objects), subject)

    def find_matching_fields(self, objects: list[Any]) -> set[str]:
        """Return the names of the objects' fields that have a wanted name and its value."""
        return {
            _normalize_field_name(name)
            for name, spellings in self._wanted
            if any(map(spellings.matches, _read_fields(objects, name)))
        }

    def identifies_person(self, matching_fields: set[str], subject: Subject) -> bool:
        """Return whether the fields identify the person. ``id`` or ``pk`` alone is doubtful."""
        if matching_fields.difference(_GENERIC_FIELDS):
            return True
        if matching_fields:
            self.doubtful.add(subject)
        return False


def _argument_dicts_in(payload: Any, job_name: str = "") -> Iterator[dict[str, Any]]:
    """Yield the dicts in a payload whose keys are the names of arguments."""
    if isinstance(payload, dict):
        yield payload
        yield from _argument_dicts_in(payload.get(KWARGS))
        if job_name in EVENT_JOBS:
            yield from _argument_dicts_in(payload.get(_EVENT_DATA))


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
