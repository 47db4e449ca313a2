"""An open alert masks no problem that grows or returns, and its recovery has true figures."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import timedelta

import pytest

from django_pgjobs.handler.denials import NoChildProcess, PasswordRejected
from django_pgjobs.handler.errors import NEEDS_NEWER_CODE
from django_pgjobs.models import JobAttempt, JobWorker
from django_pgjobs.monitoring.alerts.ledger import Ledger
from django_pgjobs.monitoring.status.causes import summarize_excess
from django_pgjobs.monitoring.status.problems import Kind, Problem, Subject
from django_pgjobs.operations import pause, pause_job
from django_pgjobs.schema.gate_names import PAUSE
from tests import factories
from tests.monitoring import backlogs as rows
from tests.monitoring.alerts.watching import INTERVAL, START
from tests.monitoring.backlogs import ago, lose_worker

MINUTE = timedelta(minutes=1)


class Pager:
    """Collects what a stored ledger queues for delivery, with one check a minute."""

    def __init__(self):
        self.state, self.now, self.sent = "{}", START, []

    def watch(self, *problems, minutes=2, ongoing=()):
        for _ in range(minutes):
            ledger = Ledger.from_json(self.state)
            alerts = ledger.tracker.note(
                problems, ongoing, now=self.now, interval=INTERVAL, database="x"
            )
            ledger.add(alerts, ["email"], now=self.now)
            self.sent += [one.alert for one in ledger.deliveries]
            ledger.deliveries = []
            self.state, self.now = ledger.to_json(), self.now + MINUTE


@pytest.fixture
def pager():
    return Pager()


def sized(size, kind=Kind.DEAD_JOBS, **fields):
    return Problem(str(size), kind=kind, size=size, **fields)


def late(site, queue="default"):
    factories.pending_job(scheduled_at=ago(), queue_name=queue)


def refused(error):
    job = factories.waiting_job(
        "retryable", due_in=MINUTE, claims=1, created_at=ago(), started_at=ago()
    )
    factories.JobAttemptFactory(job_id=job.pk, fingerprint=NEEDS_NEWER_CODE, error_class=error)
    JobAttempt.objects.update(finished_at=ago(5 * MINUTE))


def deadlock(site):
    first, second = rows.suspended(), rows.suspended()
    rows.wait_for(first, second)
    rows.wait_for(second, first)


def misnamed(site):
    job = rows.suspended()
    rows.add_step(job, topics=["decision"])
    rows.add_message(job, "Decision")


def skipped(site):
    rows.skipped_schedule(site, factories.running_job())


#: For each kind: how to set the scene, and how to make the problem one larger.
CASES = {
    Kind.DEAD_JOBS: (None, lambda site: factories.dead_job(fingerprint="f")),
    Kind.FAILING: (None, lambda site: rows.failing(attempts=3)),
    Kind.EXPIRED_JOBS: (None, lambda site: rows.expired()),
    Kind.CANCELLED_DEPENDENTS: (None, lambda site: rows.cancelled_by("job 999999")),
    Kind.LATE_QUEUE: (None, late),
    Kind.NO_WORKERS: (lambda: JobWorker.objects.all().delete(), late),
    Kind.PAUSED_QUEUE: (lambda: pause("default"), late),
    Kind.UNSERVED_QUEUE: (None, lambda site: late(site, "other")),
    Kind.PAUSED_JOB: (
        lambda: pause_job("tests.noop"),
        lambda site: rows.blocked(f"{PAUSE}tests.noop"),
    ),
    Kind.BLOCKED: (factories.LimitFactory, lambda site: rows.blocked("limit bank")),
    Kind.BREAKER: (
        lambda: factories.BreakerFactory(name="bank", state="open"),
        lambda site: rows.blocked("breaker bank"),
    ),
    Kind.UNKNOWN_JOB: (None, lambda site: refused("x.UnknownJob")),
    Kind.UNAPPLIED_MIGRATION: (None, lambda site: refused("x.MigrationPending")),
    Kind.LONG_RUNNING: (None, lambda site: rows.running_for()),
    Kind.UNRESPONSIVE_WORKER: (None, lambda site: lose_worker(f"b:{JobWorker.objects.count()}:x")),
    Kind.OVERDUE_JOBS: (None, lambda site: factories.scheduled_job(due_in=-20 * MINUTE)),
    Kind.SNOOZING: (None, lambda site: rows.snoozing()),
    Kind.INTERRUPTED: (None, lambda site: rows.interrupted()),
    Kind.NO_CONNECTION: (None, lambda site: rows.denied(PasswordRejected)),
    Kind.NO_CHILD_PROCESS: (None, lambda site: rows.denied(NoChildProcess)),
    Kind.STALLED_BATCH: (None, lambda site: rows.snoozing(times=1, batch_id=rows.old_batch().pk)),
    Kind.DEADLOCK: (None, deadlock),
    Kind.MISNAMED_MESSAGE: (None, misnamed),
    Kind.UNREAD_MESSAGE: (None, lambda site: rows.add_message(factories.dead_job(), "paid")),
    Kind.SKIPPED_SCHEDULE: (None, skipped),
}

#: These concern the whole site, and grow by their consequences or by the schedules that they name.
OF_THE_SITE = {
    "unavailable",
    "standby",
    "read_only",
    "clock",
    "maintenance",
    "unsynced_schedules",
    "crashing_workers",
    "killed_while_stopping",
}

#: Each further schedule, tenant or finding gets its own alert.
SEPARATE = {"late_schedule", "tenant_move", "database", "partitions"}


def test_every_kind_is_accounted_for():
    assert {*CASES, *OF_THE_SITE, *SEPARATE} == set(Kind)


@pytest.mark.parametrize("kind", CASES)
@pytest.mark.slow
def test_a_problem_that_grows_tenfold_is_sent_again(connection, pager, kind):
    rows.set_up_site(connection)
    prepare, grow = CASES[kind]
    if prepare:
        prepare()

    for more in (1, 9):
        for _ in range(more):
            grow(connection)
        causes = rows.health_of(connection).causes
        pager.watch(*(one for one in causes if one.kind is kind), minutes=5)

    first, second = pager.sent
    assert (first.id, first.escalated_at, bool(second.escalated_at)) == (second.id, None, True)


#: The kind, phases of (size, minutes), and the sizes that are sent. The last is the recovery.
COURSES = {
    "each tenfold": (
        Kind.DEAD_JOBS,
        [(1, 5), (9, 5), (10, 5), (99, 5), (126, 5)],
        [1, 10, 126, 126],
    ),
    "a trickle": (Kind.DEAD_JOBS, [(1, 50), (2, 50), (3, 200)], [1, 3]),
    "a second outage": (Kind.DEAD_JOBS, [(200, 70), (201, 5), (210, 5)], [200, 201, 210, 210]),
    "after a redrive": (Kind.DEAD_JOBS, [(200, 5), (1, 5), (50, 5)], [200, 50, 200]),
    "more expire": (Kind.EXPIRED_JOBS, [(5, 70), (6, 5)], [5, 6, 6]),
    "more are cancelled": (Kind.CANCELLED_DEPENDENTS, [(5, 70), (6, 5)], [5, 6, 6]),
    "a slow backlog": (Kind.PAUSED_QUEUE, [(1, 70), (2, 70), (3, 70)], [1, 3]),
    "a spike": (Kind.LATE_QUEUE, [(1, 5), (50, 1), (1, 5)], [1, 50]),
    "waves": (Kind.LATE_QUEUE, [(50, 5), (1, 5)] * 5, [50, 50]),
    "a second backlog": (Kind.LATE_QUEUE, [(500, 5), (1, 70), (50, 5)], [500, 50, 500]),
}


@pytest.mark.parametrize(("kind", "phases", "sent"), COURSES.values(), ids=COURSES)
def test_what_the_course_of_a_problem_sends(pager, kind, phases, sent):
    for size, minutes in phases:
        pager.watch(sized(size, kind), minutes=minutes)
    pager.watch()

    assert [int(one.text) for one in pager.sent] == sent


def test_a_daily_death_is_sent_each_day_and_counted(pager):
    for _ in range(3):
        pager.watch(sized(1, last_age=MINUTE))
        pager.now += timedelta(days=1)
    pager.watch()

    assert [bool(one.escalated_at) for one in pager.sent] == [False, True, True, False]
    assert "3" in pager.sent[-1].detail


def test_a_growing_consequence_is_named_without_its_arguments(pager):
    cause = sized(1, Kind.MAINTENANCE)
    result = Problem("50 of Ann", kind=Kind.BREAKER, size=50, private=("Ann",))
    pager.watch(cause)
    pager.watch(replace(cause, consequences=(result,), is_error=True))

    assert "50 of …" in pager.sent[1].detail
    assert pager.sent[1].is_error


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (sized(1), sized(1, consequences=(sized(50, Kind.FAILING, key="dead_jobs"),))),
        (sized(1, Kind.UNRESPONSIVE_WORKER, sequels=("no_workers",)), sized(50, Kind.NO_WORKERS)),
    ],
)
def test_an_escalation_describes_what_the_problem_has_become(pager, before, after):
    pager.watch(before)
    pager.watch(after)

    assert [one.text for one in pager.sent] == ["1", "50"]


def test_the_problems_beyond_the_cap_escalate_together(pager):
    for size in (1, 10):
        pager.watch(*summarize_excess([sized(size)], 0))

    assert len(pager.sent) == 2


def test_the_end_of_a_mute_is_no_growth(pager):
    pager.watch(sized(50))
    pager.watch(ongoing=["dead_jobs"], minutes=70)
    pager.watch(sized(50))

    assert len(pager.sent) == 1


def test_an_incident_of_an_older_release_is_not_repeated_but_escalates(pager):
    pager.watch(sized(50))
    state = json.loads(pager.state)
    for incident in state["incidents"].values():
        del incident["growth"], incident["peak"]
    pager.state = json.dumps(state)

    pager.watch(sized(50))
    pager.watch(sized(500))

    assert [one.text for one in pager.sent] == ["50", "500"]


def test_the_duration_includes_the_time_before_the_problem_was_seen(pager):
    pager.watch(sized(1, Kind.LATE_QUEUE, age=timedelta(days=2)))
    pager.watch()

    _, recovery = pager.sent
    assert recovery.ended_at - recovery.started_at == timedelta(days=2)


def test_a_backlog_behind_a_cap_does_not_mask_an_outage(pager):
    capped = sized(50, Kind.LATE_QUEUE, subject=Subject.CAPPED_QUEUE)
    outage = sized(51, Kind.LATE_QUEUE, subject=Subject.QUEUE)
    pager.watch(outage, minutes=5)
    pager.watch(capped, minutes=5)
    assert len(pager.sent) == 1

    for _ in range(3):
        pager.watch(outage, minutes=5)
        pager.watch(capped, minutes=5)

    assert [alert.text for alert in pager.sent] == ["51", "51"]
