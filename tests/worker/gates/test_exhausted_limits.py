"""After LimitExhausted, all jobs under the limit back off together."""

from __future__ import annotations

import asyncio
import json
import pickle
import threading
from datetime import UTC, datetime, timedelta

import pytest
import time_machine
from django.contrib.auth.models import Group
from django.urls import reverse

from django_pgjobs import Breaker, Limit, LimitExhausted
from django_pgjobs.models import ActiveJob
from django_pgjobs.models import Breaker as BreakerRow
from django_pgjobs.models.internal import LimitUse
from django_pgjobs.monitoring.diagnosis import diagnose
from django_pgjobs.operations import change_limit
from django_pgjobs.operations.actions.erasure import Person, erase
from django_pgjobs.states import Outcome
from django_pgjobs.store.claim.claiming import find_work_left
from django_pgjobs.store.finish.finishing import UnsuccessfulEnding
from django_pgjobs.store.gates.admission import exhaust_limits, find_exhausted
from django_pgjobs.testing import advance, run_jobs
from django_pgjobs.worker.attempts import Attempt, AttemptsInFlight, build_context
from django_pgjobs.worker.capacity import Capacity
from django_pgjobs.worker.claim.chores import ExhaustedLimitChecker
from tests import factories
from tests.fixtures.workers import wait_until
from tests.monitoring.backlogs import health_of
from tests.tiers import sample
from tests.worker.finishing import split
from tests.worker.turns import Turns, registry_of

API = Limit("api", concurrency=5)
KEYED = Limit("api", concurrency=5, by="key")
NOON = datetime(2030, 1, 6, 12, tzinfo=UTC)
HOUR = timedelta(hours=1)
STAYS = "Limit 'api' stays exhausted."


class Service:
    """Refuses one call for each of its Retry-After values."""

    def __init__(self, *waits):
        self.waits = list(waits)

    def call(self):
        if self.waits:
            raise LimitExhausted("api", self.waits.pop(0))


@pytest.fixture
def caller(declare):
    def declare_caller(*waits, limits=(API,), name="tests.caller", **options):
        service = Service(*waits)

        def call(key=""):
            service.call()

        return declare(name=name, limits=limits, **options)(call)

    return declare_caller


@pytest.fixture
def ask(declare):
    @declare(name="tests.ask", limits=[Limit("api", per_day=10, cost="tokens")])
    def ask(tokens):
        pass

    return ask


def outcomes():
    return [run.outcome for run in run_jobs()]


def report_of(job_id, token, wait=HOUR):
    exhaustion = {"exhausted_gate": "limit api", "exhausted_for": wait}
    return UnsuccessfulEnding(id=job_id, fence_token=token, outcome=Outcome.SNOOZED, **exhaustion)


def report(connection, job, wait=HOUR):
    exhaust_limits(connection, [report_of(job.id, job.fence_token, wait)], worker_id="worker-a")


@pytest.mark.parametrize(
    ("seconds", "values"),
    [
        (90, [90, "90", b" 90\r\n", "20, 90", "1m30s", timedelta(seconds=90)]),
        (90, ["Sun, 06 Jan 2030 12:01:30 GMT", "Sunday, 06-Jan-30 12:01:30 GMT"]),
        (90, ["Sun Jan  6 12:01:30 2030", "2030-01-06T13:01:30+01:00"]),
        (90, [NOON + timedelta(seconds=90), NOON.timestamp() + 90, NOON.timestamp() * 1e3 + 9e4]),
        (1.5, [1.5, "1.5", timedelta(seconds=1.5)]),
        (1, [0, "0", "-5", "20ms", -HOUR, "Sun, 06 Nov 1994 08:49:37 GMT"]),
        (3600, ["86400", "9" * 30, 48 * HOUR, "Fri, 31 Dec 9999 23:59:59 GMT"]),
        (30, [None, "", "soon", "nan", b"\xff\x00", "9" * 5000, "Sun, 99 Jan 2030 12:00:00 GMT"]),
    ],
)
def test_retry_after_is_read_as_servers_send_it(seconds, values):
    with time_machine.travel(NOON, tick=False):
        delays = [LimitExhausted(API, value).delay.total_seconds() for value in values]

    assert delays == [seconds] * len(values)


@pytest.mark.parametrize("arguments", [(30,), (30, API), (API, {}), (API, True)])
def test_arguments_of_the_wrong_type_are_rejected(arguments):
    with pytest.raises(TypeError):
        LimitExhausted(*arguments)


def test_it_can_be_pickled():
    copy = pickle.loads(pickle.dumps(LimitExhausted(API, HOUR)))  # noqa: S301

    assert (copy.limit_name, copy.delay) == ("api", HOUR)


@pytest.mark.django_db
class TestJobs:
    @pytest.mark.parametrize(
        "limits",
        [[API], [Limit("api", per_day=9, cost=0)], [Limit("ap", per_day=9), API]],
        ids=["concurrency", "no cost", "several"],
    )
    def test_all_wait_and_lose_no_attempt(self, caller, limits):
        call = caller(HOUR, limits=limits, max_attempts=1, breaker=Breaker("api", minimum=1))
        call.enqueue()
        call.enqueue()

        assert outcomes() == ["snoozed"]
        assert BreakerRow.objects.get(name="api").state == "closed"
        advance("50 min")
        assert outcomes() == []
        advance("10 min")
        assert [(run.outcome, run.attempt) for run in run_jobs()] == [("completed", 1)] * 2

    def test_the_rate_holds_afterward(self, caller):
        call = caller(HOUR, limits=[Limit("api", per_hour=2)])
        for _ in range(4):
            call.enqueue()
        run_jobs()

        advance(HOUR)

        assert outcomes() == ["completed"] * 2

    @pytest.mark.parametrize(("tokens", "hours"), [(2, 21), (4, 21), (5, 22), (99, 23)])
    def test_a_costly_job_is_told_when_enough_of_the_rate_is_free(self, ask, tokens, hours):
        for _ in range(3):
            ask.enqueue(3)
            run_jobs()
            advance("55 min")
        job = ask.enqueue(tokens)

        assert outcomes() == []
        assert f"frees up in {hours} h" in " ".join(diagnose(job.id).reasons)

    @pytest.mark.parametrize(("cost", "wait"), [(5, "resume in"), (6, "frees up in 24 h")])
    def test_the_longer_of_two_waits_is_reported(self, caller, cost, wait):
        job = caller(HOUR, limits=[Limit("api", per_day=10, cost=cost)]).enqueue()
        run_jobs()
        run_jobs()

        assert wait in diagnose(job.id).reasons[0]

    def test_a_cheap_job_behind_a_costly_one_is_not_told_that_its_wait_is_over(self, ask):
        for tokens in (8, 5, 1):
            job = ask.enqueue(tokens)
            run_jobs()

        reason = diagnose(job.id).reasons[0]
        assert "is blocked by limit 'api'" in reason
        assert "go first" in reason

    def test_a_frozen_clock_applies(self, caller):
        with time_machine.travel(datetime.now(UTC), tick=False) as clock:
            caller(30).enqueue()
            run_jobs()
            clock.shift(29)
            assert outcomes() == []
            clock.shift(1)
            assert outcomes() == ["completed"]

    def test_only_the_key_waits_and_it_can_be_erased(self, caller):
        call = caller(HOUR, limits=[KEYED])
        for key in ("ann@example.com", "ann@example.com", "bob"):
            call.enqueue(key)

        assert outcomes() == ["snoozed", "completed"]
        erase(None, Person(text="ann@example.com"))
        assert not LimitUse.objects.exists()

    @pytest.mark.parametrize(("limit", "others"), [(API, []), (KEYED, ["completed"])])
    def test_a_job_without_the_limit_waits_too(self, caller, caplog, limit, others):
        caller(HOUR, limits=[], name="tests.stranger").enqueue()
        caller(limits=[limit]).enqueue()

        assert outcomes() == ["snoozed", *others]
        assert outcomes() == []
        assert "'api'" in caplog.text

    def test_the_rollback_of_an_atomic_job_leaves_the_wait(self, declare):
        @declare(name="tests.atomic", limits=[API], atomic=True)
        def write():
            Group.objects.create(name="undone")
            return LimitExhausted(API, HOUR)

        write.enqueue()
        write.enqueue()

        assert outcomes() == ["snoozed"]
        assert not Group.objects.exists()

    def test_a_chunk_reports_the_key_of_each_job(self, declare):
        @declare(name="tests.chunk", limits=[KEYED], chunk=2)
        def send(jobs):
            raise LimitExhausted(KEYED, HOUR)

        for key in "abab":
            send.enqueue(key=key)

        assert outcomes() == ["snoozed"] * 2

    def test_a_step_loses_no_try_even_in_a_task_group(self, declare):
        service = Service(1, HOUR, 1, HOUR)

        async def call():
            service.call()

        async def fan_out():
            async with asyncio.TaskGroup() as group:
                group.create_task(call())
                group.create_task(call())

        @declare(name="tests.flow", limits=[API], max_attempts=1)
        async def flow(context):
            await context.astep("call", fan_out, max_attempts=2)

        flow.enqueue()

        for _ in range(2):
            assert outcomes() == ["snoozed"]
            advance("50 min")
            assert outcomes() == []
            advance("10 min")
        assert outcomes() == ["completed"]

    def test_a_workflow_does_not_resume_meanwhile(self, declare, caller):
        limits = [Limit("api", per_day=9)]

        @declare(name="tests.flow", limits=limits)
        def flow(context):
            context.sleep("rest", HOUR / 2)

        flow.enqueue()
        caller(HOUR, limits=limits).enqueue()
        run_jobs()

        advance(HOUR / 2)
        assert outcomes() == []
        advance(HOUR / 2)
        assert outcomes() == ["completed"] * 2

    def test_an_operator_sees_the_wait_and_can_end_it(self, caller, admin_client):
        job = caller(HOUR, limits=[KEYED]).enqueue("a")
        page = reverse("admin:django_pgjobs_limit_change", args=["api"])
        run_jobs()
        assert "'api' is exhausted" in diagnose(job.id).reasons[0]
        assert "exhausted until" in admin_client.get(page).text

        change_limit("api", concurrency=2)
        assert outcomes() == []
        assert "exhausted until" in diagnose(job.id).reasons[0]
        job_page = reverse("admin:django_pgjobs_activejob_change", args=[job.id])
        assert "exhausted until" in admin_client.get(job_page).text

        admin_client.post(page, {"at_a_time_override": 2, "resume": "on"})
        assert outcomes() == ["completed"]


class TestWorkers:
    @pytest.fixture
    def worker(self, connection):
        factories.pending_jobs(2)
        return Turns(connection, registry_of(limits=[API]))

    def test_the_longest_report_sets_the_timer(self, connection, worker):
        first, second = worker.begin()
        report(connection, first)
        report(connection, second, timedelta(0))
        factories.pending_job()

        assert worker.begin() == []
        assert 3000 < worker.unblocker.due_in() <= 3600
        assert not find_work_left(connection, queues=None)

    def test_a_stale_attempt_reports_nothing(self, connection, worker):
        job, _ = worker.begin()
        worker.fail(job)

        report(connection, job)

        assert find_exhausted(connection, ["limit api"]) == []

    def test_a_report_is_written_before_successes_free_their_permits(self):
        assert split([(1, None), (2, report_of(2, 2))]) == [[2], [1]]

    def test_another_worker_withdraws_its_prefetched_jobs(self, connection, worker):
        reporter, job = worker.begin()
        attempt = Attempt(job, build_context(job, "worker-b", threading.Event()), "threads")
        capacity = Capacity({"threads": 0}, [])
        in_flight = AttemptsInFlight(capacity.loads)
        in_flight.add([attempt])
        watch = ExhaustedLimitChecker(in_flight, capacity)
        watch.note([attempt])

        report(connection, reporter)

        wait_until(lambda: watch.check_if_due(connection) or attempt.is_withdrawn, "it is noticed")

    @pytest.mark.slow
    @pytest.mark.parametrize("pool", sample(["threads", "async", "processes"]))
    def test_a_prefetched_job_does_not_start(self, processes, tmp_path, pool):
        modules = {"JOB_MODULES": ["tests.acceptance.exhausted_jobs"]}
        processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps(modules)
        quota = tmp_path / "quota"
        same = {"queue_name": pool, "payload": {"limit": pool, "quota": str(quota)}}
        # After a claim whose only job was blocked, the worker claims two for its one slot.
        factories.pending_job(job_name=f"never.{pool}", **same)
        jobs = factories.pending_jobs(2, job_name=f"call.{pool}", max_attempts=1, **same)
        slots = ["--concurrency=1", "--async-concurrency=1", "--process-concurrency=1"]
        processes.worker(f"--queues={pool}", *slots, durations={"LEASE_DURATION": 60})

        blocked = ActiveJob.objects.filter(status="blocked", attempt=0)
        wait_until(lambda: blocked.count() == 3, "all jobs are blocked")
        assert len(processes.events("start")) == 1

        processes.maintenance()
        quota.touch()
        change_limit(pool, resume=True)
        for job in jobs:
            processes.wait_for_status(job.id, "completed")


def test_resuming_a_limit_leaves_one_with_a_longer_name_exhausted(db, declare, caller):
    @declare(limits=[Limit("api2", concurrency=5)])
    def other():
        raise LimitExhausted("api2", HOUR)

    caller(HOUR, limits=[KEYED]).enqueue("a")
    other.enqueue()
    run_jobs()

    change_limit("api", resume=True)

    assert LimitUse.objects.get().gate.endswith("api2")


class TestProblems:
    @staticmethod
    def texts(connection):
        return [one.text for one in health_of(connection).problems if one.name == "api"]

    @pytest.mark.parametrize(("every", "texts"), [(240, [STAYS]), (360, [])])
    def test_only_reports_in_a_row_add_up(self, connection, caller, every, texts):
        with time_machine.travel(datetime.now(UTC), tick=False):
            caller(240, 240, 240, HOUR).enqueue()
            for _ in range(3):
                run_jobs()
                advance(every)
            run_jobs()

        assert self.texts(connection) == texts
        advance(2 * HOUR)
        assert self.texts(connection) == []

    def test_it_is_the_cause_of_late_jobs(self, connection, caller, settings):
        call = caller(HOUR)
        call.enqueue()
        call.enqueue()
        run_jobs()
        assert self.texts(connection) == []

        advance("6 min")
        assert self.texts(connection) == [STAYS]

        settings.PGJOBS = {"SLOW_LIMITS": ["api"]}
        assert self.texts(connection) == []
