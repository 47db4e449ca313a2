"""Workers that take one step at a time: claim, admit, run nothing, finish, unblock others."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

import psycopg
import pytest

from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.store.claim.claiming import ClaimedJob
from django_pgjobs.store.finish.finishing import EndedJob, Success, complete_jobs
from django_pgjobs.store.gates.dependencies import gates_opened_by
from django_pgjobs.worker.claim.admission import Admission
from django_pgjobs.worker.declarations import Declarations
from django_pgjobs.worker.unblocker import Unblocker
from tests.store import calls
from tests.worker.claims import claimer


def registry_of(**options: Any) -> Registry:
    """Return a registry of one job, ``tests.noop``, that takes any arguments."""

    def noop(**arguments: Any) -> None: ...

    registry = Registry()
    registry.add(JobDefinition(name="tests.noop", function=noop, **options))
    return registry


@dataclass
class Turns:
    """One worker.

    Attributes:
        connection: of its own.
        registry: the jobs that it knows.
        name: of the worker.
        released: jobs that it could neither start nor block.
        places: its free slots.
        prefetches: as the setting PREFETCH.
    """

    connection: psycopg.Connection[Any]
    registry: Registry
    name: str = "worker-a"
    released: list[ClaimedJob] = field(default_factory=list)
    places: int = 0
    prefetches: bool = True

    def __post_init__(self) -> None:
        self.claims = claimer(self.name)
        self.unblocker = Unblocker(lambda queue: 0, listen=False)
        self.admission = Admission(
            declared=Declarations(self.registry),
            worker_id=self.name,
            unblocker=self.unblocker,
            room_in=lambda queue: self.places,
            end_unstarted=self.released.extend,
            prefetches=self.prefetches,
        )

    def begin(self, room: int = 10) -> list[ClaimedJob]:
        """Claim jobs; return those that start."""
        self.admission.prepare(self.connection)
        self.places = room
        jobs = self.claims.claim(self.connection, self.admission.room("default"))
        return self.admission.admit(self.connection, jobs)

    def end(self, *jobs: ClaimedJob, result: str | None = None) -> None:
        """Complete jobs, and unblock those that have waited for them."""
        successes = [Success(job.id, job.fence_token, result) for job in jobs]
        ended = complete_jobs(self.connection, successes, worker_id=self.name)
        assert len(ended) == len(jobs)
        self._unblock(jobs, ended)

    def fail(self, job: ClaimedJob, **values: Any) -> None:
        """Fail a job, and unblock those that have waited for it."""
        self._unblock([job], calls.end(self.connection, job, worker=self.name, **values))

    def _unblock(self, jobs: Sequence[ClaimedJob], ended: Sequence[EndedJob]) -> None:
        self.unblocker.unblock_after(self.connection, jobs)
        gates = [
            gate for job in ended if job.batch_id for gate in gates_opened_by(job.id, job.batch_id)
        ]
        self.unblocker.unblock(self.connection, dict.fromkeys(gates, 0))

    def drain(self, most: int = 200) -> list[ClaimedJob]:
        """Run jobs to completion until none can start; return them in that order."""
        done: list[ClaimedJob] = []
        for _ in range(most):
            jobs = self.begin()
            if not jobs and not self.claims.claim(self.connection, 1):
                return done
            done += jobs
            self.end(*jobs)
        raise AssertionError(f"It does not come to an end: {len(done)} jobs.")


@pytest.fixture
def worker(connection):
    return Turns(connection, registry_of())
