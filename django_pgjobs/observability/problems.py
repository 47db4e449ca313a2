"""Problems of a site: what is wrong, for whom, since when, and the remedy, in sentences.

The command, the metrics and the overview of the admin show the same ones.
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

#: Jobs of a queue, an error or a breaker are counted no further.
COUNT_AT_MOST: Final = 10_000

#: For a time further back its date is shown, too.
_TODAY: Final = timedelta(hours=12)


class Subject(StrEnum):
    """Subject of a problem, and so where to mend it."""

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
    """A problem.

    Attributes:
        text: what is wrong, in one sentence.
        detail: for whom, since when, why, and what to do; further sentences.
        subject: what it is about.
        name: of the queue, breaker and so on; the fingerprint of dead jobs.
        is_error: jobs are dead or late. Else it is a warning.
        tenants: whose jobs it concerns; 0 where the site has no tenants, or all are concerned.
        age: how long it has been so, if that is known.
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
    """Return a problem whose detail begins with for whom, and since when."""
    detail = " ".join(filter(None, [_extent(tenants, age), *sentences]))
    return Problem(text, detail, subject, name, is_error, tenants, age)


def counted(jobs: int) -> str:
    """Return a bounded count, as in ``9,107`` or ``10,000+``."""
    return grouped(jobs) if jobs < COUNT_AT_MOST else f"{grouped(COUNT_AT_MOST)}+"


def _extent(tenants: int, age: timedelta | None) -> str:
    """Return for how many tenants a problem is one, and since when."""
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
        "For %(tenants)s tenant, since %(time)s (%(age)s).",
        "For %(tenants)s tenants, since %(time)s (%(age)s).",
        tenants,
    )
    return text % values
