"""Advice about schedules whose runs can overlap."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from ...operations.schedules.overlapping_runs import may_run_twice_at_once, overlap_warning
from ...store.monitoring.stuck import ScheduledName
from .problems import Kind, Problem


def with_overlap_warnings(
    problems: Iterable[Problem], overlapping: Iterable[ScheduledName]
) -> Iterator[Problem]:
    """Add a warning to each problem that advises retrying several jobs of one schedule.

    Those jobs could then run concurrently.
    """
    # For each job name, the name of a schedule whose runs can overlap.
    schedules = {name.job_name: name.overlapping for name in overlapping}
    for problem in problems:
        # ``is_final`` means that a retry is certain to fail, and ``size`` is the number of jobs.
        advises_retry = problem.kind in {Kind.FAILING, Kind.DEAD_JOBS} and not problem.is_final
        job_name = problem.job_name or problem.name
        schedule = schedules.get(job_name) if advises_retry and problem.size > 1 else None
        if schedule and may_run_twice_at_once(job_name):
            yield problem.with_detail(problem.facts, overlap_warning(schedule), *problem.remedies)
        else:
            yield problem
