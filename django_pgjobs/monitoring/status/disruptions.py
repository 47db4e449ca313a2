"""Problems that no worker can fix: a standby, a read-only database, a clock that was set back."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from django.utils.formats import date_format

from ...store.execute import Executor
from ...store.monitoring.server import ClockStall, ServerMode, read_server_mode
from ...utils.translation import gettext as _
from ..database.findings import Check, Finding
from ..durations import local_time
from .problems import Kind, Problem, Subject, build_problem, problem_key
from .remedies import remedy

#: The problems that the health check finds when no process can write.
_SYMPTOMS: Final = frozenset(
    {
        Kind.MAINTENANCE,
        Kind.NO_WORKERS,
        Kind.UNSERVED_QUEUE,
        Kind.UNRESPONSIVE_WORKER,
        Kind.LATE_QUEUE,
        Kind.LATE_SCHEDULE,
        Kind.OVERDUE_JOBS,
    }
)

#: How many stalled schedules a problem names, and how many jobs.
_NAMED: Final = 10


def find_write_problem(connection: Executor) -> Problem | None:
    """Return why the database refuses writes, or None if it accepts them.

    Call this first: a standby can't read unlogged tables, such as the list of workers.
    """
    return _write_problem(read_server_mode(connection))


def check_writes(connection: Executor) -> Check:
    """Return the result of ``find_write_problem`` as a database check."""
    problem = find_write_problem(connection)
    return Check(
        "writes",
        _("Writes"),
        _("refused") if problem else _("accepted"),
        _("the database is read-only or a standby"),
        (Finding(problem.text, problem.detail),) if problem else (),
    )


def blame_server(mode: ServerMode, problems: list[Problem]) -> list[Problem]:
    """If writes are refused, add that as the cause of its symptoms, and drop their advice."""
    cause = _write_problem(mode)
    if cause is None:
        return problems
    linked = [cause]
    for problem in problems:
        if problem.kind in _SYMPTOMS:
            # Without arguments, with_detail() clears the detail, which has the advice.
            linked.append(replace(problem, cause=cause.key).with_detail())
        else:
            linked.append(problem)
    return linked


def _write_problem(mode: ServerMode) -> Problem | None:
    if mode == "writable":
        return None
    if mode == "standby":
        text = _("The database is a read-only standby, so no job can start or finish on it.")
        fix = _("Promote it, or point `DATABASES` to the primary.")
    else:
        text = _("The database is read-only, so no job can start or finish.")
        fix = _(
            "Find out why `default_transaction_read_only` is on, and turn it off. Hosting "
            "providers turn it on when the disk is nearly full."
        )
    return build_problem(text, remedy(fix), is_error=True, kind=Kind(mode))


def problems_of_clock(stalls: Sequence[ClockStall]) -> Iterator[Problem]:
    """Yield one problem for all that is waiting for the server's clock to catch up."""
    if not stalls:
        return
    schedules = [f"'{stall.name}'" for stall in stalls if stall.job_id is None]
    jobs = [f"{stall.name} (#{stall.job_id})" for stall in stalls if stall.job_id is not None]
    text = _("The database server's clock was set back, which stalls work until %(time)s.")
    until = date_format(local_time(max(stall.until for stall in stalls)), "j M H:i")
    yield build_problem(
        text % {"time": until},
        remedy(
            _("Correct the clock if it is wrong. Otherwise wait, or use Run now for urgent work.")
        ),
        is_error=True,
        kind=Kind.CLOCK,
    )
    for subject, names, text in (
        (Subject.SCHEDULE, schedules, _("These schedules are not firing: %(names)s.")),
        (Subject.JOB, jobs, _("These jobs are delayed: %(names)s.")),
    ):
        if names:
            listed = ", ".join(names[:_NAMED])
            if len(names) > _NAMED:
                listed += ", …"
            key = problem_key(Kind.CLOCK, subject)
            yield Problem(
                text % {"names": listed},
                subject=subject,
                kind=Kind.CLOCK,
                key=key,
                cause=Kind.CLOCK,
            )
