"""Chaotic producer: enqueues in transactions, some of which it rolls back or dies in.

::

    python -m tests.chaos.producer NAME SEED [KIND COUNT | flood]
"""

from __future__ import annotations

import os
import signal
import sys
import threading
from collections.abc import Callable, Iterable, Sequence
from datetime import timedelta
from random import Random
from typing import Any

import django
from django.db import Error, connection, transaction

import django_pgjobs
from django_pgjobs import enqueue_batch, enqueue_many
from django_pgjobs.producer.enqueueing import EnqueuedJob
from tests.ledger import Gates, note_enqueue, note_gates

#: Before 0.16, ``unique_key`` had the other name.
KEY_OPTION = "unique_key" if hasattr(django_pgjobs.JobContext, "patched") else "idempotency_key"

#: Seconds between two transactions, on average.
PAUSE = 0.05

#: A bulk insert of this size uses COPY.
BULK = 600

#: The share of transactions whose jobs have gates; how many groups and keys of limits there are.
GATED = 0.2
KEYS = 5

#: Class of the locks that put the commits of a group in order.
COMMITTING = 7_202

#: A flood keeps this many jobs waiting, in tenants that have no other jobs.
BACKLOG = 20_000
FLOODED = range(10, 30)

#: How often each kind is enqueued, per thousand.
KINDS = {
    "quick": 400,
    "quick_async": 80,
    "slow_async": 20,
    "computed": 80,
    "exits_alone": 10,
    "hangs_alone": 5,
    "transfer_alone": 5,
    "slow": 20,
    "stubborn": 40,
    "late": 20,
    "flaky": 80,
    "broken": 20,
    "unwanted": 20,
    "sleepy": 40,
    "exits": 1,
    "killed": 1,
    "zombie": 5,
    "transfer": 120,
    "transfer_slowly": 30,
    "transfer_badly": 3,
    "transfer_as_zombie": 3,
}

#: The process that enqueues every kind of job at least once.
FIRST = "producer0.1"

#: Tenants: the first two have caps.
TENANTS = (1, 2, 3, 4, 0)

Gated = tuple[EnqueuedJob, Gates]


class RolledBack(Exception):
    """Raised to roll back the transaction."""


class Producer:
    """Enqueues until it is stopped.

    Args:
        random: decides what it does.
        name: of the process; its tokens begin with it.
    """

    def __init__(self, random: Random, name: str) -> None:
        self._random = random
        self._name = name
        self._number = 0
        self._stopping = threading.Event()

    def stop(self) -> None:
        """Stop ``run``."""
        self._stopping.set()

    def run(self, *opening: str) -> None:
        """Enqueue one job of each given kind, then random ones."""
        self.run_plainly(opening)
        while not self._stopping.is_set():
            write = self._gated_jobs if self._random.random() < GATED else self._some_jobs
            self.enqueue(write, self._misbehave)
            self._stopping.wait(self._random.uniform(0, 2 * PAUSE))

    def flood(self) -> None:
        """Enqueue quick jobs as fast as they are done, and some with gates or effects."""
        from tests.chaos import jobs

        while not self._stopping.wait(1.0):
            self.enqueue(self._top_up, self._misbehave)
            self.enqueue(self._gated_jobs, self._misbehave)
            self.enqueue(lambda token: [jobs.transfer.enqueue(token=token)], self._misbehave)

    def run_plainly(self, kinds: Iterable[str]) -> None:
        """Enqueue a job of each kind that is given."""
        from tests.chaos import jobs

        for kind in kinds:
            request = getattr(jobs, kind)
            self.enqueue(lambda token, request=request: [request.enqueue(token=token)])

    def wait(self) -> None:
        """Return after ``stop``."""
        self._stopping.wait()

    def enqueue(
        self,
        write: Callable[[str], list[EnqueuedJob]],
        misbehave: Callable[[], None] = lambda: None,
    ) -> None:
        """Enqueue, and write an order with it, in one transaction; keep the ledger.

        Args:
            write: enqueues jobs under a token.
            misbehave: may roll back, hang or exit before the commit.
        """
        self._number += 1
        token = f"{self._name}-{self._number}"
        verdict, jobs = "rolled_back", []
        note_enqueue("begun", token)
        try:
            with transaction.atomic():
                _order(token)
                # Another job that holds the key belongs to another token.
                jobs = [job.id for job in write(token) if job.created]
                misbehave()
                note_enqueue("intended", token, jobs)
                # If the commit fails, its outcome is unknown.
                verdict = "intended"
            verdict = "committed"
        except RolledBack:
            pass
        except Error as error:
            print(f"@ enqueueing failed: {str(error).partition(chr(10))[0]}", flush=True)
            connection.close()
            self._stopping.wait(0.1)
        note_enqueue(verdict, token, jobs)

    def _some_jobs(self, token: str) -> list[EnqueuedJob]:
        from tests.chaos import jobs

        count = self._random.choices([1, 2, 10, BULK], [80, 15, 5, 0.2])[0]
        if count == 1:
            return [self._request().enqueue(token=token)]
        if count < BULK:
            return enqueue_many(self._request().prepare(token=token) for _ in range(count))
        return enqueue_many([jobs.quick.prepare(token=token)] * BULK)

    def _top_up(self, token: str) -> list[EnqueuedJob]:
        from django_pgjobs.models import ActiveJob
        from tests.chaos import jobs

        missing = BACKLOG - ActiveJob.objects.filter(tenant_id__in=FLOODED).count()
        each = [jobs.drop.using(tenant=tenant).prepare(token=token) for tenant in FLOODED]
        return enqueue_many(each * (missing // len(each)))

    def _gated_jobs(self, token: str) -> list[EnqueuedJob]:
        """Enqueue jobs of a group, of a batch with callbacks, or of a graph."""
        shape = self._random.choice([self._group, self._group, self._batch, self._graph])
        made = shape(token)
        for job, gates in made:
            note_gates(token, job.id, gates)
        return [job for job, _ in made]

    def _group(self, token: str) -> list[Gated]:
        key = self._random.randrange(KEYS)
        made = [self._step(token, group=f"group {key}") for _ in range(3)]
        # Record this only now: the ledger needs commit order, which may differ from ID order.
        with connection.cursor() as cursor:
            cursor.execute("SELECT pg_advisory_xact_lock(%s, %s)", [COMMITTING, key])
        return made

    def _batch(self, token: str) -> list[Gated]:
        batch = enqueue_batch([])
        members = [self._step(token, batch=batch) for _ in range(4)]
        ids = [job.id for job, _ in members]
        on_success = self._step(token, ids, after=batch)
        return [*members, on_success, self._step(token, ids, after_ended=batch)]

    def _graph(self, token: str) -> list[Gated]:
        made = [self._step(token) for _ in range(2)]
        for group in (None, f"group {self._random.randrange(KEYS)}", None):
            ids = [job.id for job, _ in self._random.sample(made, 2)]
            made.append(self._step(token, ids, after=ids, group=group))
        return made

    def _step(self, token: str, parents: Sequence[int] = (), **options: Any) -> Gated:
        """Enqueue a job with some options, which may have limits too, and may fail or die."""
        from tests.chaos import jobs

        failures, attempts = self._random.choices([(0, 100), (1, 100), (100, 1)], [90, 7, 3])[0]
        request: Any = jobs.step
        arguments = {"token": token, "failures": failures}
        group = options.get("group")
        seats = {group: (1, 1)} if group else {}
        if self._random.random() < 0.5:
            request = jobs.metered
            key, cost = self._random.randrange(KEYS), self._random.randint(1, 3)
            arguments |= {"key": key, "cost": cost}
            seats |= {
                "shared": (cost, jobs.SHARED.concurrency),
                f"keyed {key}": (1, jobs.KEYED.concurrency),
            }
        gates = Gates(
            seats=seats,
            # A group continues without a job that is waiting for its parents.
            line=group if group and not parents else "",
            parents=list(parents),
            wants_success="after" in options,
        )
        request = request.using(
            # Each tenant has groups of its own.
            tenant=0 if group else self._random.choice(TENANTS),
            priority=self._random.randint(-1, 1),
            queue=self._random.choice(["default", "other"]),
            max_attempts=attempts,
            **options,
        )
        return request.enqueue(**arguments), gates

    def _request(self) -> Any:
        from tests.chaos import jobs

        kind = self._random.choices(list(KINDS), list(KINDS.values()))[0]
        options: dict[str, Any] = {
            "tenant": self._random.choice(TENANTS),
            "priority": self._random.randint(-1, 1),
            "queue": self._random.choice(["default", "default", "other"]),
        }
        if self._random.random() < 0.1:
            options["delay"] = timedelta(seconds=self._random.uniform(0, 2))
        if self._random.random() < 0.02:
            options["expires"] = timedelta(seconds=1)
        if self._random.random() < 0.02:
            options[KEY_OPTION] = f"key-{self._random.randrange(5)}"
        return getattr(jobs, kind).using(**options)

    def _misbehave(self) -> None:
        chance = self._random.random()
        if chance < 0.1:
            raise RolledBack
        if chance < 0.105:
            os.kill(os.getpid(), signal.SIGKILL)


def _order(token: str) -> None:
    with connection.cursor() as cursor:
        cursor.execute("INSERT INTO chaos_orders (token) VALUES (%s)", [token])


def main(name: str, seed: str, kind: str = "", count: str = "0") -> None:
    """Run a producer until SIGTERM."""
    django.setup()
    producer = Producer(Random(f"{seed} {name}"), name)
    signal.signal(signal.SIGTERM, lambda number, frame: producer.stop())
    print("@ producer started", flush=True)
    if kind == "flood":
        producer.flood()
    elif kind:
        producer.run_plainly([kind] * int(count))
        producer.wait()
    else:
        # Once per run, not on every restart.
        producer.run(*(KINDS if name == FIRST else ()))


if __name__ == "__main__":
    main(*sys.argv[1:])
