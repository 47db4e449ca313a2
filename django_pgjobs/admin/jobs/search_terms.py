"""The search terms that no index covers, each with its condition on a job's row.

``search.parse`` builds them from the search text. The conditions on a job's arguments come from
``search_arguments``.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final, Protocol

from django.db.models import Exists, F, Model, OuterRef, Q, TextField, Value
from django.db.models.functions import Concat
from django.db.models.lookups import IRegex
from django.utils import timezone

from ...models import CompletedJob, JobAttempt
from ...schema.job_meta import SCHEDULE, TASK_ID
from ...store.history import CLOCK_SKEW
from ...utils.translation import gettext as _
from ..common.markup import format_local_time
from .search_arguments import has_argument

#: The characters of an error that are compared. Its start is enough to identify it.
_MAX_ERROR_LENGTH: Final = 200


class Term(Protocol):
    """A part of a search. ``str()`` tells the user how it was understood."""

    def condition(self, model: type[Model], *, shows_payloads: bool) -> Q:
        """Return the condition, which uses private columns only with ``shows_payloads``."""
        ...


@dataclass(frozen=True, slots=True)
class Text:
    """Part of a job's name or of an error, or a whole value such as an argument or a tag."""

    text: str

    def condition(self, model: type[Model], *, shows_payloads: bool) -> Q:
        condition = (
            Q(job_name__icontains=self.text) | Q(queue_name=self.text) | Q(group_key=self.text)
        )
        if model is CompletedJob:
            condition |= Q(fingerprint=self.text)
        if shows_payloads:
            condition |= Q(idempotency_key=self.text) | Q(meta__tags__contains=[self.text])
            condition |= has_argument(names=(), text=self.text) | has_task_id(self.text)
        return condition | Error(self.text).condition(model, shows_payloads=shows_payloads)

    def __str__(self) -> str:
        return _("“%(text)s” in the job name or an error, or as a whole value") % {
            "text": self.text
        }


@dataclass(frozen=True, slots=True)
class Error:
    """Part of ``Class: message``, from any attempt of the job."""

    text: str

    def condition(self, model: type[Model], *, shows_payloads: bool) -> Q:
        pattern = self._build_pattern()
        whole = Concat("error_class", Value(": "), "error_message", output_field=TextField())
        matches = Q(IRegex(whole if shows_payloads else F("error_class"), pattern))
        # The time prunes partitions. It also keeps the planner from hashing all attempts at once.
        attempts = JobAttempt.objects.filter(
            matches, job_id=OuterRef("pk"), finished_at__gt=OuterRef("created_at") - CLOCK_SKEW
        )
        # A finished job has its last error in its own row, so most jobs need no lookup.
        if model is CompletedJob:
            return matches | (Q(claims__gt=1) & Q(Exists(attempts)))
        return Q(claims__gt=0) & Q(Exists(attempts))

    def _build_pattern(self) -> str:
        # The text may have been copied from a page that shortened it.
        text = self.text.removesuffix("…").removesuffix("...") or self.text
        # A search field drops line breaks or turns them into spaces.
        pattern = r"\s*".join(map(re.escape, text[:_MAX_ERROR_LENGTH].split()))
        # Match whole numbers only, so that a search for "order 12" doesn't find "order 123". But
        # if the text was cut, here or before, its last number may be incomplete.
        if text[:1].isdecimal():
            pattern = f"(?<![0-9]){pattern}"
        if self.text[-1:].isdecimal() and len(text) <= _MAX_ERROR_LENGTH:
            pattern += "(?![0-9])"
        return pattern

    def __str__(self) -> str:
        return _("“%(text)s” in an error") % {"text": self.text}


@dataclass(frozen=True, slots=True)
class Argument:
    """An argument's value, or one item of a list. Dots in the name lead into a dict.

    ``id=7`` may also mean the job's own id. ``job_ids`` is then ``(7,)``, and either may match.
    """

    name: str
    value: str
    job_ids: tuple[int, ...] = ()

    def condition(self, model: type[Model], *, shows_payloads: bool) -> Q:
        condition = Q(pk__in=self.job_ids)
        if not shows_payloads:
            return condition
        if self.name == "task_id":
            condition |= has_task_id(self.value)
        return condition | has_argument(self.name.split("."), self.value)

    def __str__(self) -> str:
        return _("the argument %(name)s with the value “%(value)s”") % {
            "name": self.name,
            "value": self.value,
        }


@dataclass(frozen=True, slots=True)
class Tag:
    """One of the job's tags."""

    name: str

    def condition(self, model: type[Model], *, shows_payloads: bool) -> Q:
        return Q(meta__tags__contains=[self.name]) if shows_payloads else Q(pk__in=[])

    def __str__(self) -> str:
        return f"tag:{self.name}"


@dataclass(frozen=True, slots=True)
class ScheduleName:
    """The name of the schedule that enqueued the job."""

    name: str

    def condition(self, model: type[Model], *, shows_payloads: bool) -> Q:
        return Q(meta__contains={SCHEDULE: self.name})

    def __str__(self) -> str:
        return f"schedule:{self.name}"


@dataclass(frozen=True, slots=True)
class Time:
    """A second, minute or day in which something happened to the job, or an argument's value."""

    text: str
    start: datetime
    length: timedelta

    def condition(self, model: type[Model], *, shows_payloads: bool) -> Q:
        condition = has_argument(names=(), text=self.text) if shows_payloads else Q()
        finished = ["completed_at"] if model is CompletedJob else []
        for column in ("created_at", "scheduled_at", "locked_at", *finished):
            condition |= Q(
                **{f"{column}__gte": self.start, f"{column}__lt": self.start + self.length}
            )
        return condition

    def __str__(self) -> str:
        return _("enqueued, due, started or finished between %(start)s and %(end)s (%(zone)s)") % {
            "start": format_local_time(self.start),
            "end": format_local_time(self.start + self.length),
            "zone": timezone.get_current_timezone_name(),
        }


def has_task_id(text: str) -> Q:
    """Return the condition that a job is the Celery task with this id."""
    return Q(meta__contains={TASK_ID: text})
