"""Random sequences of operations by several workers, against a model of every job.

Each step runs a statement, and compares its result and then all rows with a model in Python. Most
bugs need a worker that reports an outcome after it has lost its job, so the reporter is drawn from
every claim ever granted. The events are counted, because a run that misses the rare ones proves
little: see FLOORS.

Time is the server's, moved by the statements' parameter ``now``.
"""

from __future__ import annotations

import os
from collections import Counter
from dataclasses import dataclass, field
from datetime import datetime, timedelta

import pytest
from hypothesis import HealthCheck, Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)

from django_pgjobs.states import FINAL, JobStatus, Outcome
from django_pgjobs.store.claim.claiming import stage_jobs
from django_pgjobs.store.enqueue import enqueue_job
from django_pgjobs.store.finish.finishing import (
    Success,
    UnsuccessfulEnding,
    complete_jobs,
    end_attempts,
    renew_leases,
)
from django_pgjobs.store.gates.admission import Refusal, block_jobs
from django_pgjobs.store.maintenance.upkeep import expire_jobs, reap_leases
from django_pgjobs.store.operations.administer import cancel_jobs
from django_pgjobs.store.operations.redrives import redrive_jobs
from tests import factories
from tests.fixtures.database import empty_rows
from tests.invariants import check_invariants
from tests.store.calls import BACKOFF, claim_jobs, new_job

from .explorer import replaced_statements
from .mutants import MUTANTS
from .pauses import mutated

pytestmark = pytest.mark.slow

LEASE = timedelta(seconds=60)
SECOND = timedelta(seconds=1)
#: Its jitter would decide the order of claims, and Hypothesis replays sequences.
NO_BACKOFF = dict.fromkeys(BACKOFF, timedelta(0))
WORKERS = st.sampled_from(["worker-a", "worker-b", "worker-c"])

#: How often a run of 100 examples must hit each event. The numbers are low, because changing one
#: rule can make some events ten times as frequent and others rarer.
FLOORS = {
    "a second claim of a job": 10,
    "the owner reports": 10,
    "a stale claim reports while another runs the job": 3,
    "a stale claim reports while no worker runs the job": 3,
    "a running job is asked to stop": 3,
    "a cancelled job's attempt ends": 1,
    "a job is reaped and goes on": 10,
    "an exhausted job is reaped": 1,
    "a suspect is buried": 1,
    "a job is dead by failing": 1,
    "a job is redriven": 3,
    "a redrive conflicts": 1,
    "an enqueue meets its key": 1,
    "a job expires": 1,
    "an open breaker holds a job": 1,
    "an open breaker excuses a failure": 1,
}


ACTIONS = ("complete", "fail", "fail", "refuse", "refuse", "snooze", "release", "cancel", "renew")


@dataclass
class Job:
    """What should be true of a job."""

    status: JobStatus
    max_attempts: int
    key: str | None
    due: datetime
    expires: datetime | None
    attempt: int = 0
    claims: int = 0
    losses: int = 0
    token: int | None = None
    worker: str | None = None
    lease: datetime | None = None
    is_asked: bool = False


@dataclass
class Machine:
    """The connection, and what was met so far."""

    connection: object = None
    met: Counter = field(default_factory=Counter)


MACHINE = Machine()


class Protocol(RuleBasedStateMachine):
    """Producers, workers, maintenance and operators, one step at a time."""

    @initialize()
    def begin(self):
        self.connection = MACHINE.connection
        empty_rows(self.connection)
        # Far ahead: enqueues read the server's clock, which must not overtake on a slow machine.
        self.now = factories.server_now() + timedelta(hours=1)
        self.jobs: dict[int, Job] = {}
        self.claims: list[tuple[int, int, str]] = []
        self.is_open = False
        factories.BreakerFactory(job_names=["tests.noop"])
        # Without some work at the beginning most sequences are about nothing.
        for max_attempts, ttl in ((1, None), (2, 50), (3, None), (3, 50), (4, None)):
            self.enqueue(max_attempts, key=None, delay=0, ttl=ttl)

    def tick(self, step=timedelta(milliseconds=1)):
        self.now += step

    def running(self):
        return [job_id for job_id, job in self.jobs.items() if job.status == JobStatus.RUNNING]

    def end(self, job, status):
        job.status, job.token, job.worker, job.lease = status, None, None, None
        job.is_asked = False

    # Producers

    @rule(
        max_attempts=st.integers(1, 4),
        key=st.sampled_from([None, None, "k"]),
        delay=st.sampled_from([0, 0, 30]),
        ttl=st.sampled_from([None, None, 50]),
    )
    def enqueue(self, max_attempts, key, delay, ttl):
        self.tick()
        expires = self.now + timedelta(seconds=ttl + delay) if ttl else None
        due = self.now + timedelta(seconds=delay)
        row = new_job(
            job_name="tests.noop",
            max_attempts=max_attempts,
            idempotency_key=key,
            scheduled_at=due if delay else None,
            expires_at=expires,
        )

        written = enqueue_job(self.connection, row)
        job_id = written and written.id

        is_taken = key and any(j.key == key and j.status not in FINAL for j in self.jobs.values())
        assert (job_id is None) == bool(is_taken)
        if is_taken:
            MACHINE.met["an enqueue meets its key"] += 1
            return
        status = self.connection.execute(
            "SELECT status FROM jobs_active WHERE id = %s", [job_id]
        ).fetchone()[0]
        self.jobs[job_id] = Job(JobStatus(status), max_attempts, key, due, expires)

    # Workers

    @rule(worker=WORKERS, limit=st.integers(1, 5))
    def claim(self, worker, limit):
        self.tick()

        claim = claim_jobs(
            self.connection, worker_id=worker, limit=limit, lease=LEASE, now=self.now
        )

        assert len(claim.jobs) <= limit
        for found in sorted(claim.jobs, key=lambda found: found.id):
            job = self.jobs[found.id]
            assert job.status == JobStatus.PENDING
            assert job.expires is None or job.expires > self.now
            assert found.attempt == job.attempt + 1 <= job.max_attempts
            assert (found.claims, found.losses) == (job.claims + 1, job.losses)
            assert found.refused_by == ("breaker bank" if self.is_open else None)
            self.claims.append((found.id, found.fence_token, worker))
            if found.refused_by:
                refusal = Refusal(found.id, found.refused_by)
                block_jobs(self.connection, [refusal], [found.fence_token], worker_id=worker)
                MACHINE.met["an open breaker holds a job"] += 1
                job.status = JobStatus.BLOCKED
                continue
            MACHINE.met["a second claim of a job"] += job.claims > 0
            job.status, job.attempt, job.claims = JobStatus.RUNNING, found.attempt, found.claims
            job.token, job.worker, job.lease = found.fence_token, worker, self.now + LEASE
            # Only the first start has a deadline.
            job.expires = None
        assert set(self.rows("blocked").values()) <= {"breaker bank"}

    @precondition(lambda self: self.claims)
    @rule(data=st.data(), who=st.sampled_from(["an owner", "an owner", "a zombie", "anybody"]))
    def report(self, data, who):
        """A worker reports an outcome for any claim that it was ever granted."""
        self.tick()
        running = [claim for claim in self.claims if self.jobs[claim[0]].status == "running"]
        owners = [claim for claim in running if self.jobs[claim[0]].token == claim[1]]
        zombies = [claim for claim in running if claim not in owners]
        claims = {"an owner": owners, "a zombie": zombies}.get(who) or self.claims
        job_id, token, worker = data.draw(st.sampled_from(claims))
        action = data.draw(st.sampled_from(ACTIONS))
        job = self.jobs[job_id]
        is_owner = job.status == JobStatus.RUNNING and (job.token, job.worker) == (token, worker)
        MACHINE.met[
            "the owner reports"
            if is_owner
            else "a stale claim reports while another runs the job"
            if job.status == JobStatus.RUNNING
            else "a stale claim reports while no worker runs the job"
        ] += 1
        if action == "renew":
            self.renew(job_id, token, worker, job if is_owner else None)
        elif action == "complete":
            done = complete_jobs(
                self.connection, [Success(job_id, token, None)], worker_id=worker, now=self.now
            )
            assert bool(done) == is_owner
            if is_owner:
                MACHINE.met["a cancelled job's attempt ends"] += job.is_asked
                self.end(job, JobStatus.CANCELLED if job.is_asked else JobStatus.COMPLETED)
                assert [ended.status for ended in done] == [job.status]
        else:
            self.give_up(action, job_id, token, worker, job if is_owner else None)

    @precondition(lambda self: self.running())
    @rule(data=st.data(), is_open=st.booleans())
    def fail(self, data, is_open):
        """A job fails whose breaker is open, or closed."""
        self.tick()
        self.turn_breaker(is_open)
        job_id = data.draw(st.sampled_from(self.running()))
        job = self.jobs[job_id]
        self.give_up("fail", job_id, job.token, job.worker, job)

    def renew(self, job_id, token, worker, job):
        (renewal,) = renew_leases(
            self.connection, [(job_id, token)], worker_id=worker, lease=LEASE, now=self.now
        )
        assert renewal.is_owned == (job is not None)
        if job is not None:
            assert renewal.cancel_requested == job.is_asked
            job.lease = max(job.lease, self.now + LEASE)

    def give_up(self, action, job_id, token, worker, job):
        outcome = {
            "fail": Outcome.FAILED,
            "refuse": Outcome.FAILED,
            "snooze": Outcome.SNOOZED,
            "release": Outcome.RELEASED,
            "cancel": Outcome.CANCELLED,
        }[action]
        ending = UnsuccessfulEnding(
            id=job_id,
            fence_token=token,
            outcome=outcome,
            may_retry=action != "refuse",
            delay=timedelta(0) if action == "release" else 3 * SECOND,
        )

        ended = end_attempts(self.connection, [ending], worker_id=worker, now=self.now, **BACKOFF)

        assert bool(ended) == (job is not None)
        if job is None:
            return
        if job.is_asked or action == "cancel":
            MACHINE.met["a cancelled job's attempt ends"] += 1
            status = JobStatus.CANCELLED
        elif action == "release" and job.max_attempts == 1:
            # It has started, and must not run twice.
            status = JobStatus.DEAD
        elif action == "release":
            status = JobStatus.PENDING
            job.attempt -= 1
        elif action == "snooze":
            status = JobStatus.RETRYABLE
            job.attempt -= 1
        elif action == "fail" and self.is_open and job.max_attempts > 1:
            MACHINE.met["an open breaker excuses a failure"] += 1
            status = JobStatus.RETRYABLE
            job.attempt -= 1
        elif action == "refuse" or job.attempt >= job.max_attempts:
            MACHINE.met["a job is dead by failing"] += 1
            status = JobStatus.DEAD
        else:
            status = JobStatus.FAILED
        assert ended[0].status == status
        self.end(job, status)
        job.losses, job.due = job.losses * (action == "release"), self.now + 3 * SECOND

    # Maintenance

    @rule(seconds=st.sampled_from([1, 7, 61]))
    def wait(self, seconds):
        self.tick(timedelta(seconds=seconds))

    @rule()
    def reap(self):
        self.tick()
        expired = {i for i in self.running() if self.jobs[i].lease < self.now}
        before = {i: self.jobs[i].worker for i in self.running()}
        lost_before = {
            worker
            for (worker,) in self.connection.execute(
                "SELECT DISTINCT worker_id FROM job_attempts WHERE outcome = 'lost'"
            )
        }

        reaped = reap_leases(self.connection, limit=100, now=self.now, **NO_BACKOFF)

        assert {row.id for row in reaped} == expired
        for row in reaped:
            job = self.jobs[row.id]
            worker = before[row.id]
            in_company = worker in lost_before or list(before.values()).count(worker) > 1
            is_given_back = in_company and job.max_attempts > 1 and job.losses < 2
            status = self.fate(job, in_company=in_company, is_given_back=is_given_back)
            goes_on = status == JobStatus.FAILED
            if goes_on and job.losses == 0 and job.attempt == 1:
                # It keeps its place.
                status = JobStatus.PENDING
            assert row.status == status
            self.end(job, status)
            if goes_on:
                MACHINE.met["a job is reaped and goes on"] += 1
                job.attempt -= is_given_back
                job.losses += 1
                job.due = self.due(row.id)

    def fate(self, job, *, in_company, is_given_back):
        if job.is_asked:
            return JobStatus.CANCELLED
        if job.losses >= 2 and not in_company:
            MACHINE.met["a suspect is buried"] += 1
            return JobStatus.DEAD
        if not is_given_back and job.attempt >= job.max_attempts:
            MACHINE.met["an exhausted job is reaped"] += 1
            return JobStatus.DEAD
        return JobStatus.FAILED

    @rule()
    def stage(self):
        self.tick()

        stage_jobs(self.connection, limit=100, now=self.now)

        for job in self.jobs.values():
            if job.status in {"scheduled", "failed", "retryable"} and job.due <= self.now:
                job.status = JobStatus.PENDING

    @rule(data=st.data(), worker=WORKERS, other=WORKERS)
    def zombie(self, data, worker, other):
        """A worker is presumed dead, and still reports while its jobs run elsewhere."""
        self.turn_breaker(is_open=False)
        if not self.running():
            self.enqueue(3, key=None, delay=0, ttl=None)
        self.claim(worker, 5)
        self.wait(61)
        self.reap()
        self.wait(61)
        self.stage()
        self.claim(other, 5)
        if self.claims:
            self.report(data, "a zombie")

    @rule(data=st.data(), worker=WORKERS, is_open=st.booleans())
    def work(self, data, worker, is_open):
        """An attempt ends while its worker owns it; the breaker may have opened meanwhile."""
        self.turn_breaker(is_open=False)
        self.enqueue(3, key=None, delay=0, ttl=None)
        self.claim(worker, 1)
        self.turn_breaker(is_open)
        if self.claims:
            self.report(data, "an owner")

    @rule(times=st.integers(1, 3))
    def crash_loop(self, times):
        """One new worker after the other dies of a single job."""
        for _ in range(times):
            self.stage()
            self.claim(f"new-{len(self.claims)}", 1)
            self.wait(61)
            self.reap()

    @rule()
    def expire(self):
        self.tick()
        waiting = {i for i, job in self.jobs.items() if job.status not in {*FINAL, "running"}}
        due = {i for i in waiting if self.jobs[i].expires and self.jobs[i].expires <= self.now}

        expired = expire_jobs(self.connection, limit=100, now=self.now)

        assert set(expired) == due
        for job_id in expired:
            MACHINE.met["a job expires"] += 1
            self.end(self.jobs[job_id], JobStatus.CANCELLED)

    @rule(is_open=st.sampled_from([True, True, False]))
    def turn_breaker(self, is_open):
        """Open or close the breaker; a closed one lets its jobs go."""
        self.is_open = is_open
        state = "open" if is_open else "closed"
        self.connection.execute("UPDATE breakers SET state = %s", [state])
        if not is_open:
            from django_pgjobs.store.gates.breakers import release_held_jobs

            release_held_jobs(self.connection, breaker="bank", limit=1000)
            for job in self.jobs.values():
                if job.status == JobStatus.BLOCKED:
                    job.status = JobStatus.PENDING

    # Operators

    @precondition(lambda self: self.jobs)
    @rule(data=st.data(), of_running=st.booleans())
    def cancel(self, data, of_running):
        self.tick()
        running = self.running()
        ids = running if of_running and running else sorted(self.jobs)
        self.cancel_one(data.draw(st.sampled_from(ids)))

    def cancel_one(self, job_id):
        job = self.jobs[job_id]

        answer = cancel_jobs(self.connection, [job_id], reason="")

        if job.status in FINAL:
            assert answer == []
        elif job.status == JobStatus.RUNNING:
            assert [row.status for row in answer] == ["running"]
            MACHINE.met["a running job is asked to stop"] += 1
            job.is_asked = True
        else:
            assert [row.status for row in answer] == ["cancelled"]
            self.end(job, JobStatus.CANCELLED)

    @precondition(lambda self: any(job.status in FINAL for job in self.jobs.values()))
    @rule(data=st.data())
    def redrive(self, data):
        finished = sorted(i for i, job in self.jobs.items() if job.status in FINAL)
        self.redrive_one(data.draw(st.sampled_from(finished)))

    @rule()
    def twins(self):
        """A job becomes dead, another job takes its key, and an operator redrives it."""
        self.enqueue(1, key="k", delay=0, ttl=None)
        (first,) = [i for i, j in self.jobs.items() if j.key == "k" and j.status not in FINAL]
        self.cancel_one(first)
        if self.jobs[first].status in FINAL:
            self.enqueue(2, key="k", delay=0, ttl=None)
            self.redrive_one(first)

    def redrive_one(self, job_id):
        self.tick()
        job = self.jobs[job_id]
        is_taken = job.key and any(
            other.key == job.key and other.status not in FINAL for other in self.jobs.values()
        )
        is_pill, is_early = self.connection.execute(
            "SELECT error_class LIKE '%%PoisonPill', started_at IS NULL "
            "AND scheduled_at > statement_timestamp() FROM jobs_completed WHERE id = %s",
            [job_id],
        ).fetchone()

        answer = [row.is_redriven for row in redrive_jobs(self.connection, [job_id])]

        if job.status == JobStatus.COMPLETED:
            assert answer == []
        elif is_taken:
            assert answer == [False]
            MACHINE.met["a redrive conflicts"] += 1
        else:
            assert answer == [True]
            MACHINE.met["a job is redriven"] += 1
            job.status, job.attempt, job.expires = JobStatus.PENDING, 0, None
            job.losses = 2 if is_pill else 0
            if is_early:
                # A redrive keeps a start time that is ahead of the server's clock.
                job.status = JobStatus.SCHEDULED
                job.due = self.due(job_id)

    # What must be true

    def rows(self, status):
        query = "SELECT id, held_by FROM jobs_active WHERE status = %s"
        return dict(self.connection.execute(query, [status]).fetchall())

    def due(self, job_id):
        query = "SELECT scheduled_at FROM jobs_active WHERE id = %s"
        return self.connection.execute(query, [job_id]).fetchone()[0]

    @invariant()
    def the_tables_agree_with_the_model(self):
        if not hasattr(self, "jobs"):
            return
        query = """
            SELECT id, status::text, attempt, claims FROM jobs_active
            UNION ALL SELECT id, status::text, attempt, claims FROM jobs_completed
        """
        found = {row[0]: tuple(row[1:]) for row in self.connection.execute(query)}
        assert found == {
            job_id: (job.status.value, job.attempt, job.claims)
            for job_id, job in self.jobs.items()
        }

    def teardown(self):
        if hasattr(self, "jobs"):
            # The model's clock runs ahead of the server's, which some statements read.
            assert check_invariants(self.connection, clock=False) == []


def explore(connection, examples, phases):
    """Run this many sequences. They are repeatable unless PGJOBS_EXAMPLES is set."""
    MACHINE.connection, MACHINE.met = connection, Counter()
    run_state_machine_as_test(
        Protocol,
        settings=settings(
            max_examples=examples,
            stateful_step_count=40,
            deadline=None,
            database=None,
            derandomize="PGJOBS_EXAMPLES" not in os.environ,
            suppress_health_check=list(HealthCheck),
            phases=phases,
            print_blob=False,
        ),
    )


def test_short_random_sequences_agree_with_the_model(connection):
    # No shrinking: on a slow machine it would turn a failure into a timeout.
    explore(connection, 20, [Phase.generate])

    assert MACHINE.met["the owner reports"]
    assert MACHINE.met["a stale claim reports while another runs the job"]


@pytest.mark.exhaustive
@pytest.mark.timeout(0 if "PGJOBS_EXAMPLES" in os.environ else 3600)
def test_random_sequences_agree_with_the_model_and_hit_the_rare_events(connection):
    """For an overnight run, set PGJOBS_EXAMPLES=2000."""
    examples = int(os.environ.get("PGJOBS_EXAMPLES", "100"))

    explore(connection, examples, [Phase.generate, Phase.shrink])

    scarce = {event: MACHINE.met[event] for event in FLOORS if MACHINE.met[event] < FLOORS[event]}
    assert scarce == {}, MACHINE.met


# How many examples it takes to find a mutant is a matter of luck.
@pytest.mark.timeout(3600)
@pytest.mark.parametrize(
    "name",
    [
        "end without the token",
        pytest.param("complete without the token", marks=pytest.mark.exhaustive),
        pytest.param("reap a suspect like any other", marks=pytest.mark.exhaustive),
        pytest.param("charge the neighbours of a killer", marks=pytest.mark.exhaustive),
        pytest.param("claim through an open breaker", marks=pytest.mark.exhaustive),
    ],
)
@pytest.mark.exhaustive
def test_random_sequences_notice_a_guard_that_is_gone(connection, name):
    (mutant,) = [mutant for mutant in MUTANTS if mutant.name == name]

    with (
        replaced_statements(lambda name: mutated(name, mutant.changes.get(name, []))),
        pytest.raises(AssertionError),
    ):
        # Most are found by the tenth example.
        explore(connection, 1_000, [Phase.generate])
