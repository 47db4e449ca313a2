"""Jobs that keep being requeued because their workers get no connection or no process for them.

Each requeue sets a new due time and uses no attempt, so such a job is neither late nor failing.

Each such requeue is a *denial*. A *symptom* is a problem that the denials cause, such as a late
queue. Its ``cause`` is set to the key that identifies their problem.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Final

from ...handler.denials import (
    DENIALS,
    NoChildProcess,
    PasswordRejected,
    TooManyConnections,
)
from ...store.execute import Executor
from ...store.monitoring.queues import DEFAULT_TARGET_WAIT
from ...store.monitoring.undone import DeniedJobs, list_denied_jobs
from ...utils.translation import gettext as _
from ...utils.translation import ngettext
from .lateness import ROWS_AT_MOST
from .problems import Kind, Problem, Subject, build_problem, format_job_count
from .remedies import Remedy, remedy

#: A gap this long ends a job's streak of denials. It exceeds the usual time between two of them:
#: the job's delay, plus the time until the worker's next try.
_STREAK_GAP: Final = timedelta(minutes=2)

#: How far back to read a job's denials.
_WITHIN: Final = timedelta(hours=1)

#: Fewer denials may be chance, however far apart they are.
_MIN_DENIALS: Final = 3


def read_denials(connection: Executor, now: datetime) -> list[DeniedJobs]:
    """Read the jobs that are being denied, up to a bound."""
    since = now - _WITHIN
    return list_denied_jobs(
        connection, DENIALS, walked=ROWS_AT_MOST, since=since, lull=_STREAK_GAP
    )


def with_denials(others: Sequence[Problem], denied: Sequence[DeniedJobs]) -> list[Problem]:
    """Return ``others``, and a problem for each kind of denial that lasts, as their cause."""
    problems = list(others)
    without_connection = [
        jobs for jobs in denied if DENIALS[jobs.error_class] is not NoChildProcess
    ]
    if any(map(_has_lasted, without_connection)):
        problems = _with_cause(
            _connection_problem(without_connection), without_connection, problems
        )
    without_process = [jobs for jobs in denied if DENIALS[jobs.error_class] is NoChildProcess]
    # A worker claims little while it waits for a process, so the symptoms may show first.
    has_symptoms = any(
        _is_delayed_by(problem, without_process) or _is_false_long_run(problem, without_process)
        for problem in problems
    )
    if has_symptoms or any(map(_has_lasted, without_process)):
        problems = [
            problem for problem in problems if not _is_false_long_run(problem, without_process)
        ]
        problems = _with_cause(_process_problem(without_process), without_process, problems)
    return problems


def _has_lasted(jobs: DeniedJobs) -> bool:
    """Return whether jobs have been denied often and long enough to report them."""
    # Report after half of the target wait time, which leaves the other half to send the alert.
    return jobs.denials >= _MIN_DENIALS and jobs.span > min(jobs.target, DEFAULT_TARGET_WAIT) / 2


def _is_delayed_by(problem: Problem, denied: Sequence[DeniedJobs]) -> bool:
    """Return whether a problem is about the queue of denied jobs, or work that waits for one."""
    if problem.subject is Subject.QUEUE:
        return any(jobs.queue_name == problem.name for jobs in denied)
    is_behind_job = problem.subject in {Subject.BLOCKING_JOB, Subject.SCHEDULE}
    return is_behind_job and any(problem.job_id in jobs.ids for jobs in denied)


def _is_false_long_run(problem: Problem, without_process: Sequence[DeniedJobs]) -> bool:
    """Return whether a job only seems to run long, because it was claimed and can't start."""
    is_recent = problem.kind is Kind.LONG_RUNNING and (problem.age or _STREAK_GAP) < _STREAK_GAP
    return is_recent and any(jobs.job_name == problem.name for jobs in without_process)


def _with_cause(
    cause: Problem, denied: Sequence[DeniedJobs], problems: Sequence[Problem]
) -> list[Problem]:
    """Return the problems plus ``cause``, which becomes the cause of those that it explains."""
    linked = (
        replace(problem, cause=cause.key) if _is_delayed_by(problem, denied) else problem
        for problem in problems
    )
    return [*linked, cause]


def _connection_problem(denied: Sequence[DeniedJobs]) -> Problem:
    text = ngettext(
        "%(jobs)s job can't get a database connection: #%(id)d (%(name)s).",
        "%(jobs)s jobs can't get a database connection, such as #%(id)d (%(name)s).",
        _count(denied),
    )
    advice = explain_denial(DENIALS[denied[0].error_class])
    return _problem(Kind.NO_CONNECTION, text, denied, *advice)


def explain_denial(denial: type[Exception]) -> Iterator[str | Remedy]:
    """Yield why new connections fail, and what to do about it."""
    if denial is PasswordRejected:
        yield _("The database rejects the password of a running process, as after a rotation.")
        yield remedy(_("Restart the workers and the maintenance process with the current one."))
    elif denial is TooManyConnections:
        yield _("The connection limit of the server, the role or the pooler has been reached.")
        yield remedy(_("Close other connections, raise that limit, or lower `--concurrency`."))
    else:
        text = _(
            "The worker's log has the reason. If the password or the host has changed, restart "
            "the workers. Otherwise check the connection limit, and the size of Django's pool."
        )
        yield remedy(text)


def _process_problem(denied: Sequence[DeniedJobs]) -> Problem:
    text = ngettext(
        "No child process can be started for %(jobs)s job: #%(id)d (%(name)s).",
        "No child process can be started for %(jobs)s jobs, such as #%(id)d (%(name)s).",
        _count(denied),
    )
    advice = _(
        "The worker's log has the reason. If a deploy has changed or deleted the worker's files, "
        "restart it. Otherwise check its startup hooks, and its limits on memory and processes."
    )
    return _problem(Kind.NO_CHILD_PROCESS, text, denied, remedy(advice))


def _count(denied: Sequence[DeniedJobs]) -> int:
    return sum(len(jobs.ids) for jobs in denied)


def _problem(
    kind: Kind, text: str, denied: Sequence[DeniedJobs], *advice: str | Remedy
) -> Problem:
    """Return an error about denied jobs. ``text`` is a template for their count, id and name."""
    first = denied[0]
    jobs = format_job_count(_count(denied), has_more=first.has_more)
    return build_problem(
        text % {"jobs": jobs, "id": first.ids[0], "name": first.job_name},
        *advice,
        kind=kind,
        subject=Subject.BLOCKING_JOB,
        job_id=first.ids[0],
        is_error=True,
        size=_count(denied),
    )
