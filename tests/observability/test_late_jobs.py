"""Property: whenever a due job makes no progress past its target, some problem names it."""

from __future__ import annotations

import random
from datetime import timedelta

import pytest

from django_pgjobs.models import ActiveJob
from tests import factories

from .backlogs import (
    LONG_AGO,
    ago,
    blocked,
    failing,
    line_up,
    problems_of,
    running_for,
    set_up_site,
)

SECOND, HOUR = timedelta(seconds=1), timedelta(hours=1)


def add_random_backlog(site, dice):
    """Add jobs in all states and at all gates. Return the late ones, and what can name each."""
    late, jobs = {}, []
    factories.LimitFactory()
    factories.BreakerFactory(state=dice.choice(["open", "closed"]), job_names=[])
    factories.QueueConfigFactory(queue_name="patient", target=HOUR)
    factories.PausedQueueFactory(queue_name="paused")
    site.execute("UPDATE job_workers SET queues = '{default,patient,paused}'")
    for number in range(dice.randint(1, 7)):
        queue = dice.choice(["default", "default", "patient", "paused", "unserved"])
        due = dice.choice([SECOND, LONG_AGO, LONG_AGO])
        own = {"queue_name": queue, "job_name": f"job{number}", "tenant_id": dice.randrange(3)}
        is_late = due == LONG_AGO and queue != "patient"
        parent = dice.choice(jobs) if jobs else None
        match dice.choice(["pending", "running", "failing", "limit", "breaker", "group", "job"]):
            case "running":
                job = running_for(due, **own)
                names = {f"long_running:{job.job_name}"}
            case "failing":
                job = failing(attempts=3, since=due, **own)
                names = {f"error:{job.job_name}:f"}
            case "limit":
                job = blocked(dice.choice(["limit bank", "limit bank/1"]), due=due, **own)
                names = {"limit:bank"}
            case "breaker":
                job = blocked("breaker bank", due=due, **own)
                names = {"breaker:bank", "blocked:"}
            case "group" if parent:
                job = blocked(f"group 0/{number}", due=due, **own)
                line_up(site, job.held_by, parent, job)
                names = {"group:"}
            case "job" if parent:
                job = blocked(f"job {parent.pk}", due=due, **own)
                names, is_late = {"dependents:"}, is_late and parent.pk in late
            case _:
                job = factories.pending_job(scheduled_at=ago(due), **own)
                names = {f"queue:{queue}"}
        jobs.append(job)
        late |= {job.pk: names} if is_late else {}
    return late


@pytest.mark.parametrize(
    "seed", [*range(25), *(pytest.param(n, marks=pytest.mark.thorough) for n in range(25, 100))]
)
def test_some_problem_names_every_late_job(connection, seed):
    set_up_site(connection)
    late = add_random_backlog(connection, random.Random(seed))

    problems = problems_of(connection)

    keys = [one.key for cause in problems for one in (cause, *cause.consequences)]
    for job_id, names in late.items():
        assert any(key.startswith(tuple(names)) for key in keys), ActiveJob.objects.get(pk=job_id)
    assert len({problem.key for problem in problems}) == len(problems)
    # An open breaker and a queue without workers are reported before any job is late.
    assert late or {problem.kind for problem in problems} <= {"breaker", "unserved_queue"}
