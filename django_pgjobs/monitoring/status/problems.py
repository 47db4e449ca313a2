"""Problems: what is wrong, who is affected, since when, and how to fix it.

The health command, the metrics and the admin overview all report the same problems. The other
modules of this package create them, usually with ``build_problem``.

Problems refer to each other by ``key``. Suppose that the queue "email" has no workers, so that a
batch is stalled. The first problem has the key ``queue:email``, and the second has that as its
``cause``. causes.py then moves the second into the ``consequences`` of the first.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from enum import StrEnum
from typing import Any, Final

from django.utils import timezone
from django.utils.formats import date_format

from ...operations.tenant_names import format_tenant, read_tenant_names, replace_hashed_ids
from ...utils.translation import gettext as _
from ...utils.translation import ngettext
from ..database.findings import format_number
from ..durations import duration, local_time
from .remedies import Remedy

#: Job counts stop at this number.
COUNT_AT_MOST: Final = 10_000

#: How long a dead job is reported as a problem, unless it is redriven.
DEAD_WITHIN: Final = timedelta(days=1)

#: A problem's text lists this many of its consequences.
_CONSEQUENCES_AT_MOST: Final = 5

#: Times older than this are shown with their date.
_SHOW_DATE_AFTER: Final = timedelta(hours=12)


class Subject(StrEnum):
    """What a problem is about. The admin chooses a problem's links and buttons by it."""

    PAUSED_QUEUE = "paused queue"
    QUEUE = "queue"
    CAPPED_QUEUE = "capped queue"
    JOB = "job"
    REFUSED_JOBS = "refused jobs"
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
    UNSERVED_QUEUE = "unserved queue"
    RUNNING_JOB = "running job"
    BLOCKING_JOB = "blocking job"
    FAILING_JOBS = "failing jobs"
    PAUSED_JOB = "paused job"
    LIMIT = "limit"
    EXPIRED_JOBS = "expired jobs"
    CANCELLED_JOB = "cancelled job"
    AWAITED_MESSAGE = "awaited message"
    DEAD_JOB = "dead job"


class Kind(StrEnum):
    """What is wrong. The values are stable, and likely causes come before likely symptoms."""

    UNAVAILABLE = "unavailable"
    STANDBY = "standby"
    READ_ONLY = "read_only"
    CLOCK = "clock"
    MAINTENANCE = "maintenance"
    NO_WORKERS = "no_workers"
    PAUSED_QUEUE = "paused_queue"
    PAUSED_JOB = "paused_job"
    UNSERVED_QUEUE = "unserved_queue"
    NO_CONNECTION = "no_connection"
    NO_CHILD_PROCESS = "no_child_process"
    UNAPPLIED_MIGRATION = "unapplied_migration"
    UNKNOWN_JOB = "unknown_job"
    LONG_RUNNING = "long_running"
    DEAD_JOBS = "dead_jobs"
    FAILING = "failing"
    UNRESPONSIVE_WORKER = "unresponsive_worker"
    CRASHING_WORKERS = "crashing_workers"
    KILLED_WHILE_STOPPING = "killed_while_stopping"
    BREAKER = "breaker"
    TENANT_MOVE = "tenant_move"
    DEADLOCK = "deadlock"
    MISNAMED_MESSAGE = "misnamed_message"
    UNREAD_MESSAGE = "unread_message"
    BLOCKED = "blocked"
    LATE_QUEUE = "late_queue"
    STALLED_BATCH = "stalled_batch"
    SNOOZING = "snoozing"
    INTERRUPTED = "interrupted"
    EXPIRED_JOBS = "expired_jobs"
    CANCELLED_DEPENDENTS = "cancelled_dependents"
    LATE_SCHEDULE = "late_schedule"
    SKIPPED_SCHEDULE = "skipped_schedule"
    UNSYNCED_SCHEDULES = "unsynced_schedules"
    OVERDUE_JOBS = "overdue_jobs"
    DATABASE = "database"
    PARTITIONS = "partitions"


@dataclass(frozen=True, slots=True)
class Problem:
    """Something that needs an operator's attention.

    Attributes:
        kind: what is wrong, as a stable value.
        subject: what the problem is about.
        name: the name of that queue, breaker and so on; for dead jobs, the error's fingerprint.
        job_id: the job to look at, if any.
        is_error: True if jobs are dead or late; otherwise the problem is a warning.

    Its wording:
        text: what is wrong, in one sentence.
        detail: the sentences that follow. First come the ``facts``, and then the ``remedies``.
        remedies: what to do. The first is the one to try; the others are alternatives.
        message: the error's message, which may contain private data and is not in ``str()``.
        private: the parts of ``text`` and ``detail`` that come from the arguments of jobs.

    Its extent:
        tenants: how many tenants are affected; 0 if all are, or if the project has none.
        tenant_id: the affected tenant, if only one is known. ``with_tenant_names`` puts it in
            words.
        size: how many jobs, or other things, its text counts. Its alert escalates as that grows.
        age: how long the problem has lasted, if known.
        last_age: the time since the latest of its jobs died or expired, if known.

    Its links to other problems:
        key: its identity within a shard, the same while it lasts. Defaults to ``kind``.
        cause: the key of the problem that would explain this one.
        consequences: the problems that this one explains.
        sequels: the keys of the problems that it turns into unless it is fixed. For example, an
            unresponsive worker may turn into a queue without workers.

    Its alert:
        grace: how long it may take to fix itself. Its alert waits at least that long.
        is_urgent: whether its alert is sent at once, without waiting to see if it lasts.
        alert_key: shared by the problems that get one alert together; empty if it gets its own.

    Only for dead jobs:
        job_name: their name.
        advice: the sentence of ``detail`` that says to redrive them; empty if that can't help.
        is_final: whether a redrive is certain to fail again.
        error_classes: for expired outbox events, which all have one fingerprint, the value of the
            admin's filter that selects them by their last error.
    """

    text: str
    detail: str = ""
    subject: Subject = Subject.SITE
    name: str = ""
    is_error: bool = False
    tenants: int = 0
    age: timedelta | None = None
    kind: Kind = Kind.UNAVAILABLE
    key: str = ""
    cause: str = ""
    consequences: tuple[Problem, ...] = ()
    job_id: int | None = None
    message: str = ""
    private: tuple[str, ...] = ()
    sequels: tuple[str, ...] = ()
    grace: timedelta = timedelta(0)
    alert_key: str = ""
    size: int = 1
    last_age: timedelta | None = None
    job_name: str = ""
    advice: str = ""
    tenant_id: int = 0
    error_classes: str = ""
    is_urgent: bool = False
    remedies: tuple[Remedy, ...] = ()
    is_final: bool = False

    def __post_init__(self) -> None:
        # The class is frozen, so this is how to give the key its default.
        object.__setattr__(self, "key", self.key or self.kind.value)

    def __str__(self) -> str:
        return " ".join(filter(None, [self.text, self.effects, self.detail]))

    @property
    def effects(self) -> str:
        """The sentences that list its first consequences; empty if it has none."""
        if not self.consequences:
            return ""
        # causes.py also files a problem under another with the same key, which didn't cause it.
        is_similar = self.consequences[0].key == self.key
        texts = [problem.text for problem in self.consequences[:_CONSEQUENCES_AT_MOST]]
        return " ".join([_("Similarly:") if is_similar else _("As a result:"), *texts])

    @property
    def facts(self) -> str:
        """The start of ``detail``: who is affected, since when, and why."""
        return self.detail.removesuffix(" ".join(map(str, self.remedies))).rstrip()

    def labeled(self, names: dict[int, str]) -> Problem:
        """Return this problem with tenants' names or keys in place of their hashed ids."""
        text = replace_hashed_ids(self.text, names)
        consequences = tuple(problem.labeled(names) for problem in self.consequences)
        facts = replace_hashed_ids(self.facts, names)
        remedies = [remedy.labeled(names) for remedy in self.remedies]
        return replace(self, text=text, consequences=consequences).with_detail(facts, *remedies)

    def with_detail(self, *sentences: str | Remedy) -> Problem:
        """Return this problem with these sentences as its detail.

        Strings are facts, and come before all remedies. Empty ones are skipped.
        """
        facts = [sentence for sentence in sentences if isinstance(sentence, str)]
        remedies = tuple(sentence for sentence in sentences if isinstance(sentence, Remedy))
        detail = " ".join(filter(None, [*facts, *map(str, remedies)]))
        return replace(self, detail=detail, remedies=remedies)


def problem_key(*parts: object) -> str:
    """Return the key of a problem, as in ``queue:email``."""
    return ":".join(map(str, parts))


def build_problem(
    text: str, *sentences: str | Remedy, kind: Kind, has_more: bool = False, **fields: Any
) -> Problem:
    """Return a problem whose detail starts with who is affected and since when.

    Args:
        sentences: The rest of the detail: facts as strings, and remedies. Empty ones are skipped.
        has_more: Only some of the jobs were read, so more tenants may be affected.
        fields: Other fields of ``Problem``. ``tenants`` are given as ids, which are then counted.
    """
    # 0 stands for no tenant.
    tenant_ids = set(fields.pop("tenants", ())) - {0}
    tenants_to_mention = len(tenant_ids)
    caveat = ""
    if len(tenant_ids) == 1:
        # Don't say "1 tenant". with_tenant_names() later adds a sentence that names it.
        tenants_to_mention = 0
        fields["tenant_id"] = min(tenant_ids)
        if has_more:
            caveat = _("Not all jobs were checked, so there may be others.")
    extent = _describe_extent(tenants_to_mention, fields.get("age"), has_more=has_more)
    problem = Problem(text, kind=kind, tenants=len(tenant_ids), **fields)
    return problem.with_detail(caveat, extent, *sentences)


def with_tenant_names(problems: Sequence[Problem]) -> Iterator[Problem]:
    """Start the detail of each problem that has only one tenant with that tenant's name.

    Reading the names has a timeout, so that a locked table can't delay an alert.
    """
    names = read_tenant_names((problem.tenant_id for problem in problems), timeout="1s")
    for problem in problems:
        if problem.tenant_id:
            tenant = format_tenant(problem.tenant_id, names).removesuffix(".")
            text = _("Affects tenant %(tenant)s.") % {"tenant": tenant}
            yield replace(problem, detail=f"{text} {problem.detail}")
        else:
            yield problem


def format_job_count(jobs: int, *, has_more: bool = False) -> str:
    """Return a bounded count, as in ``9,107`` or ``10,000+``. ``has_more`` forces the plus."""
    count = format_number(min(jobs, COUNT_AT_MOST))
    return f"{count}+" if has_more or jobs >= COUNT_AT_MOST else count


def count_jobs(number: int) -> str:
    """Return ``1 job``, ``2 jobs`` or ``10,000 jobs or more``."""
    if number >= COUNT_AT_MOST:
        return _("%(count)s jobs or more") % {"count": format_number(COUNT_AT_MOST)}
    return ngettext("%(count)s job", "%(count)s jobs", number) % {"count": format_number(number)}


def tenant_label(tenant: int) -> str:
    """Return a tenant's id and name, for the text of a problem."""
    return format_tenant(tenant, read_tenant_names([tenant], timeout="1s"))


def problems_as_dict(problems: Sequence[Problem]) -> dict[str, Any]:
    """Return the part of a health report that lists its problems, as plain values for JSON."""
    return {
        "is_healthy": not problems,
        "problems": [str(problem) for problem in problems],
        "problem_details": [_problem_as_dict(problem) for problem in problems],
    }


def _problem_as_dict(problem: Problem) -> dict[str, Any]:
    return {
        "key": problem.key,
        "kind": problem.kind.value,
        "severity": "error" if problem.is_error else "warning",
        "text": problem.text,
        "detail": problem.detail,
        "consequences": [_problem_as_dict(consequence) for consequence in problem.consequences],
    }


def _describe_extent(tenants: int, age: timedelta | None, *, has_more: bool) -> str:
    """Say since when a problem has lasted, and how many tenants it affects unless that is 0."""
    if age is None:
        return ""
    since = local_time(timezone.now() - age)
    values = {
        "tenants": format_job_count(tenants, has_more=has_more),
        "time": date_format(since, "H:i" if age < _SHOW_DATE_AFTER else "j M H:i"),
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
