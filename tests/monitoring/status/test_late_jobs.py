"""Property: some problem names every job that is late, stalled, or lost without a request."""

from __future__ import annotations

import random
from datetime import timedelta

import pytest

from django_pgjobs.models.jobs import find_job
from tests import factories
from tests.monitoring.backlogs import (
    LONG_AGO,
    add_message,
    add_step,
    ago,
    blocked,
    cancelled_by,
    expired,
    failing,
    line_up,
    problems_of,
    running_for,
    set_up_site,
    snoozing,
    suspended,
    wait_for,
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


def add_random_ends(dice):
    """Add jobs that did not succeed. Return those that no one asked for, as above."""
    lost = {}
    for name in dice.sample(["lost0", "lost1", "expected"], dice.randrange(3)):
        match dice.choice(["expired", "dead", "cancelled", "unneeded"]):
            case "expired":
                job, cause = expired(job_name=name), "expired_jobs:default"
                lost |= {} if name == "expected" else {job.pk: {cause}}
            case "dead":
                job, cause = factories.dead_job(job_name=name, fingerprint="f"), f"error:{name}:f"
                lost[job.pk] = {cause}
            case "cancelled":
                job, cause = factories.cancelled_job(job_name=name), ""
            case _:
                cancelled_by("job 1", fingerprint="unneeded")
                continue
        is_reported = name != "expected" or job.status == "dead"
        for _ in range(dice.randrange(3)):
            job = cancelled_by(f"job {job.pk}", job_name="next")
            key = f"cancelled:next:{cause}" if cause else f"cancelled_dependents:{name}"
            lost |= {job.pk: {key}} if is_reported else {}
    return lost


def add_random_waits(dice):
    """Add jobs that are never due. Return those that make no progress, as above."""
    stalled = {}
    for name in dice.sample(["wait0", "wait1", "expected"], dice.randrange(3)):
        is_stalled = dice.random() < 0.7
        match kind := dice.choice(["snoozing", "misnamed_message", "deadlock"]):
            case "snoozing":
                job = snoozing(since=HOUR if is_stalled else LONG_AGO, job_name=name)
            case "misnamed_message":
                add_step(job := suspended(job_name=name), name="decision")
                add_message(job, "Decision" if is_stalled else "payment")
            case _:
                job = last = suspended(job_name=name)
                for _ in range(dice.randint(1, 3)):
                    if dice.random() < 0.5:
                        last = blocked(f"job {last.pk}", job_name=name)
                    else:
                        awaited, last = last, suspended(job_name=name)
                        wait_for(last, awaited)
                wait_for(job, last if is_stalled else factories.pending_job())
        if is_stalled and (name != "expected" or kind == "deadlock"):
            stalled[job.pk] = {f"{kind}:{name}"}
    return stalled


@pytest.mark.parametrize(
    "seed", [*range(25), *(pytest.param(n, marks=pytest.mark.exhaustive) for n in range(25, 100))]
)
def test_some_problem_names_every_job_that_does_not_get_done(connection, settings, seed):
    settings.PGJOBS = {"EXPECTED_CANCELLATIONS": ["expected"], "EXPECTED_WAITS": ["expected"]}
    set_up_site(connection)
    dice = random.Random(seed)
    undone = add_random_ends(dice) | add_random_waits(dice)
    late = add_random_backlog(connection, dice) | undone

    problems = problems_of(connection)

    keys = [one.key for cause in problems for one in (cause, *cause.consequences)]
    for job_id, names in late.items():
        assert any(key.startswith(tuple(names)) for key in keys), find_job(job_id)
    never_late = ("expired", "cancelled", "snoozing", "misnamed", "deadlock")
    assert {key for key in keys if key.startswith(never_late)} <= set().union(*undone.values())
    assert len({problem.key for problem in problems}) == len(problems)
    # An open breaker and a queue without workers are reported before any job is late.
    assert late or {problem.kind for problem in problems} <= {"breaker", "unserved_queue"}
