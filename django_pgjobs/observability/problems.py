"""Problems: what is wrong, who is affected, since when, and how to fix it.

The health command, the metrics and the admin overview all report the same problems.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from enum import StrEnum
from typing import Final

from django.utils import timezone
from django.utils.formats import date_format
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from .durations import duration, local_time
from .findings import grouped

#: Job counts stop at this number.
COUNT_AT_MOST: Final = 10_000

#: Times older than this are shown with their date.
_TODAY: Final = timedelta(hours=12)


class Subject(StrEnum):
    """What a problem is about, which determines where to fix it."""

    PAUSED_QUEUE = "paused queue"
    QUEUE = "queue"
    JOB = "job"
    PENDING_JOBS = "pending jobs"
    DEAD_JOBS = "dead jobs"
    OPEN_BREAKER = "open breaker"
    BREAKER = "breaker"
    WORKER = "worker"
    DRAINS = "drains"
    SCHEDULE = "schedule"
    DATABASE = "database"
    TENANT_MOVE = "tenant move"
    SITE = "site"


@dataclass(frozen=True, slots=True)
class Problem:
    """Something that needs an operator's attention.

    Attributes:
        text: what is wrong, in one sentence.
        detail: who is affected, since when, why, and what to do.
        name: the name of the queue, breaker and so on; for dead jobs, the error's fingerprint.
        is_error: True if jobs are dead or late; otherwise the problem is a warning.
        tenants: how many tenants are affected; 0 if all are, or if the project has none.
        age: how long the problem has lasted, if known.
    """

    text: str
    detail: str = ""
    subject: Subject = Subject.SITE
    name: str = ""
    is_error: bool = False
    tenants: int = 0
    age: timedelta | None = None

    def __str__(self) -> str:
        return f"{self.text} {self.detail}".rstrip()


def describe(
    text: str,
    *sentences: str,
    subject: Subject = Subject.SITE,
    name: str = "",
    is_error: bool = False,
    tenants: int = 0,
    age: timedelta | None = None,
) -> Problem:
    """Return a problem whose detail starts with who is affected and since when."""
    detail = " ".join(filter(None, [_extent(tenants, age), *sentences]))
    return Problem(text, detail, subject, name, is_error, tenants, age)


def counted(jobs: int) -> str:
    """Return a bounded count, as in ``9,107`` or ``10,000+``."""
    return grouped(jobs) if jobs < COUNT_AT_MOST else f"{grouped(COUNT_AT_MOST)}+"


def _extent(tenants: int, age: timedelta | None) -> str:
    """Return a sentence about how many tenants a problem affects, and since when."""
    if age is None:
        return ""
    since = local_time(timezone.now() - age)
    values = {
        "tenants": grouped(tenants),
        "time": date_format(since, "H:i" if age < _TODAY else "j M H:i"),
        "age": duration(age),
    }
    if not tenants:
        return _("Since %(time)s (%(age)s).") % values
    text = ngettext(
        "Affects %(tenants)s tenant since %(time)s (%(age)s).",
        "Affects %(tenants)s tenants since %(time)s (%(age)s).",
        tenants,
    )
    return text % values
