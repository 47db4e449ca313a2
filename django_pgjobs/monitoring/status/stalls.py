"""Stalls: jobs that are never overdue, yet make no progress.

There are six kinds: jobs that keep snoozing, jobs that workers keep interrupting, workflows whose
message was sent with a misspelled name, dead workflows with unread messages, jobs that wait for
each other (a deadlock), and jobs that are *denied* a connection or a process (see denials.py).

A problem's ``key`` is the string that identifies it, and its ``cause`` is the key of the problem
that explains it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from graphlib import CycleError, TopologicalSorter
from typing import Final

from ...parsing.suggestions import find_misspelled
from ...schema.gate_names import GROUP
from ...store.execute import Executor
from ...store.monitoring import undone
from ...store.monitoring.stuck import Blocker, list_blockers
from ...utils.translation import gettext as _
from ...utils.translation import ngettext
from ..durations import duration
from .denials import read_denials, with_denials
from .lateness import MAX_BLOCKERS_PER_GATE, ROWS_AT_MOST, USUAL_WITHIN, is_dependency
from .problems import (
    COUNT_AT_MOST,
    DEAD_WITHIN,
    Kind,
    Problem,
    Subject,
    build_problem,
    format_job_count,
    problem_key,
)
from .remedies import Action, Remedy, remedy

#: A job is reported once it has snoozed this often, and for this many times its queue's target
#: wait time.
_MIN_SNOOZES: Final = 10
_SNOOZING_TARGET_FACTOR: Final = 5

#: A job is reported when workers have interrupted it this often.
_MIN_INTERRUPTIONS: Final = 10

#: How many blocked jobs in a row to follow from a wait, and how many deadlocks to report.
_DEPTH: Final = 10
_DEADLOCKS_AT_MOST: Final = 20

#: How many jobs of a deadlock its problem names.
_NAMED_IN_CYCLE: Final = 3


@dataclass(frozen=True, slots=True)
class Stalls:
    """The jobs that snooze, restart or wait without end. Each deadlock is a cycle of jobs."""

    snoozing: list[undone.SnoozingJobs]
    interrupted: list[undone.InterruptedJobs]
    unread: list[undone.UnreadMessage]
    deadlocks: list[list[Blocker]]
    denied: list[undone.DeniedJobs]
    dead_recipients: list[undone.DeadRecipients]


def read_stalls(connection: Executor, now: datetime, expected: Collection[str]) -> Stalls:
    """Read the stalls, up to a bound.

    Jobs with an ``expected`` name are left out, except from deadlocks and denials.
    """
    snoozing = undone.list_snoozing_jobs(
        connection, snoozes=_MIN_SNOOZES, walked=ROWS_AT_MOST, since=now - USUAL_WITHIN
    )
    requeued = undone.list_interrupted_jobs(
        connection, times=_MIN_INTERRUPTIONS, walked=ROWS_AT_MOST
    )
    unread = undone.list_unread_messages(connection, walked=COUNT_AT_MOST, limit=ROWS_AT_MOST)
    return Stalls(
        snoozing=[jobs for jobs in snoozing if jobs.job_name not in expected],
        interrupted=[jobs for jobs in requeued if jobs.job_name not in expected],
        unread=[message for message in unread if message.job_name not in expected],
        deadlocks=list(_find_cycles(_read_wait_graph(connection))),
        denied=read_denials(connection, now),
        dead_recipients=undone.list_dead_recipients(
            connection, since=now - DEAD_WITHIN, limit=COUNT_AT_MOST
        ),
    )


def _read_wait_graph(connection: Executor) -> dict[int, list[Blocker]]:
    """Return the jobs that each job waits for, starting from the workflows with long waits."""
    waits = undone.list_long_waits(connection, walked=ROWS_AT_MOST)
    edges = {(wait.job_id, wait.gate) for wait in waits}
    blockers: dict[str, list[Blocker]] = {}
    # An edge is a job and the gate that it waits at. Each pass reads the jobs that keep the new
    # gates closed, and adds an edge for each of those that waits for other jobs in turn.
    for _level in range(_DEPTH):
        gates = sorted({gate for _id, gate in edges} - blockers.keys())[:ROWS_AT_MOST]
        blockers |= {gate: [] for gate in gates}
        for job in list_blockers(connection, gates, most=MAX_BLOCKERS_PER_GATE):
            blockers[job.gate].append(job)
            if job.held_by and (is_dependency(job.held_by) or job.held_by.startswith(GROUP)):
                edges.add((job.id, job.held_by))
    graph: defaultdict[int, list[Blocker]] = defaultdict(list)
    for job_id, gate in sorted(edges):
        # A job doesn't wait for itself. It may seem to, because the first job of a group stays at
        # its gate until it is unblocked.
        graph[job_id] += [job for job in blockers.get(gate, ()) if job.id != job_id]
    return graph


def _find_cycles(graph: dict[int, list[Blocker]]) -> Iterator[list[Blocker]]:
    """Yield the jobs of each cycle in the graph, up to a bound."""
    jobs = {job.id: job for awaited in graph.values() for job in awaited}
    remaining = {job_id: [job.id for job in awaited] for job_id, awaited in graph.items()}
    for _cycle in range(_DEADLOCKS_AT_MOST):
        try:
            TopologicalSorter(remaining).prepare()
        except CycleError as error:
            ids = sorted(set(error.args[1]))
            yield [jobs[job_id] for job_id in ids]
            # Break this cycle, so that the next pass finds another.
            remaining |= {job_id: [] for job_id in ids}
        else:
            return


def with_stalls(others: Sequence[Problem], stalls: Stalls) -> list[Problem]:
    """Return ``others`` and the stalls, each linked with the work that is stuck behind it."""
    problems = []
    # By job id, the key of the stall that the job is in.
    causes: dict[int | None, str] = {}
    for cycle in stalls.deadlocks:
        problems.append(_deadlock_problem(cycle))
        causes |= {job.id: problems[-1].key for job in cycle}
    for message in stalls.unread:
        if meant := find_misspelled(message.sent_as, message.topics):
            problems.append(_message_problem(message, meant))
            causes[message.job_id] = problems[-1].key
    problems += map(_dead_recipients_problem, stalls.dead_recipients)
    for jobs in stalls.snoozing:
        # ``longest`` is the most time that a recent job with this name took to finish.
        if jobs.age > max(_SNOOZING_TARGET_FACTOR * jobs.target, 2 * jobs.longest):
            # If a problem already names one of these jobs, make it the cause, to avoid a second
            # alert. The work behind a snoozing job is late much sooner than the job is reported.
            earlier_key = next(
                (problem.key for problem in others if problem.job_id in jobs.ids), ""
            )
            problems.append(replace(_snoozing_problem(jobs), cause=earlier_key))
    for requeued in stalls.interrupted:
        problems.append(_interrupted_problem(requeued))
        causes |= dict.fromkeys(requeued.ids, problems[-1].key)
    linked = (
        replace(problem, cause=problem.cause or causes.get(problem.job_id, ""))
        for problem in others
    )
    return with_denials([*linked, *problems], stalls.denied)


def _deadlock_problem(cycle: Sequence[Blocker]) -> Problem:
    labels = [f"#{job.id} ({job.job_name})" for job in cycle[:_NAMED_IN_CYCLE]]
    if len(cycle) > _NAMED_IN_CYCLE:
        labels.append("…")
    advice = _(
        "Cancel one, and retry it when the others have finished: `manage.py pgjobs_cancel %(id)d`"
    )
    return build_problem(
        _("Jobs wait for each other (a deadlock): %(jobs)s.") % {"jobs": ", ".join(labels)},
        remedy(advice, id=cycle[-1].id).applied_by(Action.CANCEL_JOB, id=cycle[-1].id),
        kind=Kind.DEADLOCK,
        key=problem_key(Kind.DEADLOCK, min(job.job_name for job in cycle)),
        subject=Subject.BLOCKING_JOB,
        job_id=cycle[-1].id,
        is_error=True,
    )


def describe_misnamed(sent_as: str, meant: str) -> str:
    """Say which message a job should have been sent."""
    text = _("It was sent %(sent)s, but waits for %(meant)s. Send it again with that name.")
    return text % {"sent": repr(sent_as), "meant": repr(meant)}


def _message_problem(message: undone.UnreadMessage, meant: str) -> Problem:
    text = _("Job #%(id)d (%(name)s) has an unread message that seems to be misnamed.")
    return build_problem(
        text % {"id": message.job_id, "name": message.job_name},
        Remedy((describe_misnamed(message.sent_as, meant),)),
        _advice_on_expected_waits(),
        kind=Kind.MISNAMED_MESSAGE,
        key=problem_key(Kind.MISNAMED_MESSAGE, message.job_name),
        subject=Subject.AWAITED_MESSAGE,
        name=meant,
        job_id=message.job_id,
        is_error=True,
        age=message.age,
        private=(repr(message.sent_as), repr(meant)),
    )


def _dead_recipients_problem(jobs: undone.DeadRecipients) -> Problem:
    text = ngettext(
        "%(count)s dead job (%(name)s) has an unread message.",
        "%(count)s dead jobs (%(name)s) have unread messages.",
        jobs.count,
    )
    advice = _("A retry receives them. To see what it would do: `manage.py pgjobs_why %(id)d`")
    return build_problem(
        text % {"count": format_job_count(jobs.count), "name": jobs.job_name},
        remedy(advice, id=jobs.job_id),
        kind=Kind.UNREAD_MESSAGE,
        key=problem_key(Kind.UNREAD_MESSAGE, jobs.job_name),
        subject=Subject.DEAD_JOB,
        job_id=jobs.job_id,
        is_error=True,
        size=jobs.count,
    )


def _snoozing_problem(jobs: undone.SnoozingJobs) -> Problem:
    text = ngettext(
        "%(jobs)s %(name)s job keeps snoozing: #%(id)d.",
        "%(jobs)s %(name)s jobs keep snoozing, such as #%(id)d.",
        len(jobs.ids),
    )
    count = format_job_count(len(jobs.ids), has_more=jobs.has_more)
    usual = _("Recent jobs with this name finished within %(time)s.")
    return build_problem(
        text % {"jobs": count, "name": jobs.job_name, "id": jobs.ids[0]},
        usual % {"time": duration(jobs.longest)} if jobs.longest else "",
        remedy(_("Fix what the handler is waiting for, or cancel the jobs.")),
        _advice_on_expected_waits(),
        kind=Kind.SNOOZING,
        key=problem_key(Kind.SNOOZING, jobs.job_name),
        subject=Subject.BLOCKING_JOB,
        name=jobs.job_name,
        job_id=jobs.ids[0],
        age=jobs.age,
        size=len(jobs.ids),
    )


def _interrupted_problem(jobs: undone.InterruptedJobs) -> Problem:
    text = ngettext(
        "%(jobs)s %(name)s job keeps being interrupted: #%(id)d.",
        "%(jobs)s %(name)s jobs keep being interrupted, such as #%(id)d.",
        len(jobs.ids),
    )
    count = format_job_count(len(jobs.ids), has_more=jobs.has_more)
    return build_problem(
        text % {"jobs": count, "name": jobs.job_name, "id": jobs.ids[0]},
        remedy(
            _("Check whether the job makes its worker restart. If it is just long, save a cursor.")
        ),
        kind=Kind.INTERRUPTED,
        key=problem_key(Kind.INTERRUPTED, jobs.job_name),
        subject=Subject.BLOCKING_JOB,
        name=jobs.job_name,
        job_id=jobs.ids[0],
        size=len(jobs.ids),
    )


def _advice_on_expected_waits() -> Remedy:
    text = _('If this wait is normal, add the name of the job to `PGJOBS["EXPECTED_WAITS"]`.')
    return remedy(text)
