"""State machine of gates: random sequences with a limit, groups, dependencies and batches at once.

The model judges each job that starts or is given up by what the test has done so far, and reads no
table of gates. At the end everything has to drain. ``PGJOBS_EXAMPLES=2000`` for a night.
"""

from __future__ import annotations

import os
from collections import Counter
from dataclasses import dataclass
from datetime import timedelta
from random import Random

import pytest
from django.db import transaction
from django.db.models import F

from django_pgjobs import Limit, enqueue_batch, models
from django_pgjobs.definitions.registry import registry
from django_pgjobs.maintenance.unblocking.gates import GateKeeper
from django_pgjobs.operations import actions
from django_pgjobs.store.claim.claiming import ClaimedJob, stage_jobs
from django_pgjobs.store.maintenance.upkeep import reap_leases
from tests.fixtures.database import empty_rows
from tests.invariants import check_invariants
from tests.store import calls
from tests.worker.turns import Turns

from .explorer import replaced_statements
from .pauses import mutated

pytestmark = pytest.mark.slow

SEATS = 3
STEPS = 60
AT_ONCE = timedelta(0)

#: How often each rule is drawn.
RULES = {
    "enqueue": 6,
    "enqueue_batch": 1,
    "begin": 6,
    "complete": 3,
    "fail": 2,
    "lose": 1,
    "maintain": 2,
    "cancel": 1,
    "purge": 1,
    "redrive": 2,
}


@dataclass
class Job:
    """What should be true of a job.

    Attributes:
        parents: jobs, and the members of batches.
        state: waiting, begun (also between attempts), completed, failed, unwanted or purged.
        has_failed: it has ended without success, though it may have been redriven since.
    """

    cost: int
    group: str | None
    option: str
    parents: list[Job]
    state: str = "waiting"
    has_failed: bool = False
    is_unneeded: bool = False

    @property
    def is_unfinished(self) -> bool:
        return self.state in {"waiting", "begun"}

    def end(self, state: str) -> None:
        self.state = state
        self.has_failed |= state != "completed"


class Gates:
    """Producers, two workers, maintenance and an operator, one step at a time."""

    def __init__(self, connection, work, seed: int) -> None:
        empty_rows(connection)
        self.connection, self.work, self.random = connection, work, Random(seed)
        self.workers = [Turns(connection, registry, name) for name in ("worker-a", "worker-b")]
        self.keeper = GateKeeper(listen=False)
        #: In the order of their groups.
        self.jobs: dict[int, Job] = {}
        self.awaitable: dict[int, list[Job]] = {}
        self.running: dict[int, tuple[Turns, ClaimedJob]] = {}
        self.met: Counter[str] = Counter()

    def run(self) -> Counter[str]:
        """Take random steps and drain; return what was met."""
        for rule in self.random.choices(list(RULES), list(RULES.values()), k=STEPS):
            getattr(self, rule)()
            self.compare()
        for _ in range(3 * len(self.jobs)):
            if not any(job.is_unfinished for job in self.jobs.values()):
                break
            for step in (self.maintain, self.begin, self.complete):
                step()
                self.compare()
        assert check_invariants(self.connection, clock=False, quiet=True) == []
        for job in self.jobs.values():
            assert not job.is_unfinished
            if (job.state, job.option) == ("unwanted", "after"):
                assert any(parent.state != "completed" for parent in job.parents)
        return self.met

    def some(self, ids, most: int = 1) -> list[int]:
        return self.random.sample(sorted(ids), min(most, len(ids)))

    # Producers

    def prepare(self):
        awaited = self.some(self.awaitable, self.random.choice([0, 0, 1, 2]))
        job = Job(
            cost=self.random.randint(0, SEATS),
            group=self.random.choice([None, "a", "b"]),
            option=self.random.choice(["after", "after", "after_ended", "after_failed"]),
            parents=[parent for one in awaited for parent in self.awaitable[one]],
        )
        options = {job.option: awaited, "priority": self.random.randrange(2)}
        return job, self.work.using(group=job.group, **options)

    def write(self, job, request) -> Job:
        job_id = request.enqueue(cost=job.cost).id
        self.jobs[job_id], self.awaitable[job_id] = job, [job]
        return job

    def enqueue(self):
        self.write(*self.prepare())

    def enqueue_batch(self):
        members = [self.prepare(), self.prepare()]
        with transaction.atomic():
            batch = enqueue_batch([])
            written = [self.write(job, request.using(batch=batch)) for job, request in members]
        self.awaitable[batch.id] = written

    # Workers

    def begin(self):
        worker = self.random.choice(self.workers)
        for claimed in worker.begin(room=self.random.randint(1, 4)):
            job = self.jobs[claimed.id]
            self.running[claimed.id] = (worker, claimed)
            assert sum(self.jobs[one].cost for one in self.running) <= SEATS
            self.check_parents(job)
            if job.group and job.state == "waiting":
                self.check_turn(job)
            job.state = "begun"

    def check_parents(self, job):
        for parent in job.parents:
            assert parent.state == "completed" or (job.option != "after" and parent.has_failed)
        if job.parents and job.option == "after_failed":
            assert any(parent.has_failed for parent in job.parents)

    def check_turn(self, job):
        group = [one for one in self.jobs.values() if one.group == job.group and one.is_unfinished]
        assert not any(one.state == "begun" for one in group)
        # Those with parents may be passed over.
        assert next(one for one in group if one is job or not one.parents) is job

    def complete(self):
        for job_id in self.some(self.running):
            worker, claimed = self.running.pop(job_id)
            worker.end(claimed)
            self.jobs[job_id].end("completed")

    def fail(self):
        for job_id in self.some(self.running):
            worker, claimed = self.running.pop(job_id)
            may_retry = self.random.random() < 0.5
            worker.fail(claimed, may_retry=may_retry, delay=AT_ONCE)
            if not may_retry:
                self.jobs[job_id].end("failed")

    def lose(self):
        """A lease runs out, and its worker comes back too late."""
        for job_id in self.some(self.running):
            worker, claimed = self.running.pop(job_id)
            models.ActiveJob.objects.filter(pk=job_id).update(lease_expires=F("locked_at"))
            (lost,) = reap_leases(
                self.connection, limit=9, backoff_base=AT_ONCE, backoff_cap=AT_ONCE
            )
            assert calls.complete(self.connection, claimed, worker=worker.name) == []
            if lost.status == "dead":
                self.jobs[job_id].end("failed")

    def maintain(self):
        stage_jobs(self.connection, limit=100)
        self.keeper.run_once(self.connection, batch_size=100)

    # Operators

    def cancel(self):
        unfinished = {one for one, job in self.jobs.items() if job.is_unfinished}
        chosen = self.some(unfinished - self.running.keys())
        for job_id in actions.cancel(None, chosen).cancelled:
            self.jobs[job_id].end("failed")

    def purge(self):
        chosen = self.some((self.jobs.keys() & self.awaitable.keys()) - self.running.keys())
        for job_id in actions.purge(None, chosen).purged:
            (job,) = self.awaitable.pop(job_id)
            if job.state != "completed":
                job.end("purged")

    def redrive(self):
        chosen = self.some([one for one, job in self.jobs.items() if job.state == "failed"])
        answer = actions.redrive(None, chosen)
        assert sorted(answer.redriven + answer.skipped) == sorted(chosen)
        # Only a fallback that is under way keeps a job from being redriven.
        under_way = {job.option for job in self.jobs.values() if job.state == "begun"}
        assert not answer.skipped or "after_failed" in under_way
        self.met["redriven dependent"] += len(answer.dependents)
        for job_id in sorted(answer.redriven + answer.dependents):
            job = self.jobs[job_id] = self.jobs.pop(job_id)
            job.state, job.is_unneeded = "waiting", False

    def compare(self):
        """Check that each job which has ended by itself had a reason."""
        rows = dict(self.connection.execute("SELECT id, held_by FROM jobs_active").fetchall())
        self.met.update(gate.split()[0] for gate in rows.values() if gate)
        for job_id, job in sorted(self.jobs.items()):
            if job.is_unfinished and job_id not in rows:
                assert job.parents
                others = [parent for parent in job.parents if parent.state != "completed"]
                if job.option == "after":
                    assert others
                else:
                    assert job.option == "after_failed"
                    assert all(parent.is_unneeded for parent in others)
                job.is_unneeded = all(one.is_unneeded or one.is_unfinished for one in others)
                job.end("unwanted")
            assert job.is_unfinished == (job_id in rows)


@pytest.fixture
def explore(connection, declare):
    """Return a function that runs the sequences of n seeds, and returns the events hit."""

    @declare(limits=[Limit("seats", concurrency=SEATS, cost="cost")], max_attempts=STEPS)
    def work(cost: int) -> None: ...

    def explore(seeds: int) -> Counter[str]:
        met: Counter[str] = Counter()
        for seed in range(seeds):
            print("seed", seed)
            met += Gates(connection, work, seed).run()
        return met

    return explore


@pytest.mark.timeout(3600)
def test_no_job_passes_a_closed_gate_and_none_is_left_behind(explore):
    met = explore(int(os.environ.get("PGJOBS_EXAMPLES", "15")))

    assert set(met) == {"limit", "group", "job", "batch", "redriven dependent"}


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("statement", "guard", "instead"),
    [
        ("gates/take_permits", "rooms.seats - rooms.reserved", "rooms.seats + 1"),
        (
            "gates/take_turns",
            "pgjobs_next_of_group(named.gate)",
            "LATERAL (SELECT job_id, place FROM job_places WHERE gate = named.gate "
            "AND job_id IN (SELECT id FROM jobs_active) ORDER BY job_id LIMIT 1)",
        ),
        ("dependencies/resolve_dependents", "edge.job_id = waiting.id", "false"),
    ],
)
def test_the_model_notices_a_guard_that_is_gone(explore, statement, guard, instead):
    changes = {statement: [(guard, instead)]}
    # Fails here, and not as if noticed, when the statement has been rewritten.
    mutated(statement, changes[statement])

    with (
        replaced_statements(lambda name: mutated(name, changes.get(name, []))),
        pytest.raises(AssertionError),
    ):
        explore(100)
