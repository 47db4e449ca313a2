"""Gates, with real workers that are killed. The checks don't rely on our gate tables."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from random import Random
from threading import Event

import pytest
from django.db import transaction

from django_pgjobs import enqueue_batch, enqueue_many
from django_pgjobs.models import CompletedJob
from tests import ledger
from tests.acceptance.jobs import limited, one_at_a_time, ordered, step

pytestmark = [pytest.mark.exhaustive, pytest.mark.timeout(600)]

WORKERS = 3

#: A worker is killed after this many enqueueing transactions.
KILL_EVERY = 30


def in_pairs(jobs) -> Iterator[list[int]]:
    """Enqueue two jobs at a time."""
    for number in range(0, len(jobs), 2):
        yield [job.id for job in enqueue_many(jobs[number : number + 2])]


def run_with_kills(processes, random, commits: Iterable[list[int]]) -> list[int]:
    """Let workers run jobs, and kill some; return the ids of the jobs at the end.

    Args:
        processes: of the test.
        random: who is killed, and how long to wait between two commits.
        commits: enqueues jobs each time it is asked for more, and says which.
    """
    processes.maintenance()
    workers = [processes.worker("--concurrency=8") for _ in range(WORKERS)]
    clock, ids = Event(), []
    for number, enqueued in enumerate(commits):
        ids += enqueued
        clock.wait(random.uniform(0.0, 0.02))
        if number % KILL_EVERY == KILL_EVERY - 1:
            victim = random.randrange(WORKERS)
            workers[victim].kill()
            workers[victim] = processes.worker("--concurrency=8")
    processes.wait_until_empty()
    return ids


def lines(processes, *events: str) -> list[dict]:
    """Return the lines of the ledger with one of these events."""
    return [line for line in ledger.read(processes.ledger) if line["event"] in events]


def test_killed_workers_exceed_no_limit(processes):
    random = Random(1)
    jobs = [one_at_a_time.using(tenant=number).prepare() for number in range(50)]
    jobs += [
        limited.using(tenant=number).prepare(key=number % 3, cost=random.randint(2, 4))
        for number in range(150)
    ]
    random.shuffle(jobs)

    ids = run_with_kills(processes, random, in_pairs(jobs))

    assert lines(processes, "crowded") == []
    processes.check_invariants(ids)


def test_killed_workers_keep_the_order_of_each_group(processes):
    jobs = [
        ordered.prepare(account=account, number=number)
        for number in range(30)
        for account in range(5)
    ]

    ids = run_with_kills(processes, Random(2), in_pairs(jobs))

    assert lines(processes, "crowded") == []
    ended: dict[int, int] = {}
    for line in lines(processes, "began", "ended"):
        account, number = line["account"], line["number"]
        if line["event"] == "began":
            # Once more after a loss, but never before the one in front has ended.
            assert number in {ended.get(account, -1), ended.get(account, -1) + 1}
        else:
            ended[account] = number
    assert set(ended.values()) == {29}
    processes.check_invariants(ids)


def test_killed_workers_run_nothing_before_its_parents(processes):
    random, parents, fates = Random(3), {}, {}

    def graph() -> Iterator[list[int]]:
        """Enqueue jobs with up to three parents each; some fail."""
        for _ in range(200):
            chosen = random.sample(sorted(parents), min(len(parents), random.randrange(4)))
            fails = random.random() < 0.05
            job = step.using(after=chosen).enqueue(fails=fails)
            parents[job.id] = chosen
            succeed = all(fates[parent] == "completed" for parent in chosen)
            fates[job.id] = ("dead" if fails else "completed") if succeed else "cancelled"
            yield [job.id]

    ids = run_with_kills(processes, random, graph())

    assert dict(CompletedJob.objects.values_list("id", "status")) == fates
    check_order(processes, parents)
    processes.check_invariants(ids)


def test_killed_workers_run_callbacks_after_the_whole_batch(processes):
    random, members, callbacks, fates = Random(4), defaultdict(list), {}, {}

    def batches() -> Iterator[list[int]]:
        for _ in range(60):
            with transaction.atomic():
                batch = enqueue_batch([])
                fails = random.random() < 0.3
                jobs = enqueue_many(
                    step.using(batch=batch).prepare(grows=grows, fails=fails and grows == 0)
                    for grows in (0, 1, 2)
                )
                waiting = [
                    step.using(**{option: batch}).enqueue().id
                    for option in ("after", "after_failed", "after_ended")
                ]
            members[batch.id] = [job.id for job in jobs]
            callbacks[batch.id] = waiting
            runs = [not fails, fails, True]
            fates.update(
                (job, "completed" if run else "cancelled")
                for job, run in zip(waiting, runs, strict=True)
            )
            yield [*members[batch.id], *waiting]

    ids = run_with_kills(processes, random, batches())

    for line in lines(processes, "joined"):
        members[line["batch"]].append(line["job"])
    found = CompletedJob.objects.filter(pk__in=fates).values_list("id", "status")
    assert dict(found) == fates
    check_order(
        processes,
        {job: members[batch] for batch, waiting in callbacks.items() for job in waiting},
    )
    # A worker may have died before it could record what it had added.
    added = CompletedJob.objects.exclude(pk__in=ids).values_list("id", flat=True)
    processes.check_invariants([*ids, *added])


def check_order(processes, parents) -> None:
    """Check that no handler started before the last start of each of its parents."""
    first, last = {}, {}
    for place, event in enumerate(processes.events()):
        first.setdefault(event.job_id, place)
        last[event.job_id] = place
    early = [
        (job, parent)
        for job, chosen in parents.items()
        for parent in chosen
        if job in first and last[parent] > first[job]
    ]
    assert early == []
