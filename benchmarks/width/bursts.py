"""The rows that a worker runs."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import Any, Final

from django_pgjobs import enqueue_batch, enqueue_many

from . import jobs
from .calls import numbers, send_mail

#: For jobs that run one after another, or need several statements each.
_FEW: Final = (5, 30)


@dataclass(frozen=True, slots=True)
class Burst:
    """Jobs to measure.

    Attributes:
        enqueue: takes the number of jobs.
        sizes: the jobs of the small and of the large burst.
    """

    enqueue: Callable[[int], object]
    sizes: tuple[int, int] = (20, 200)


def _prepare(job: Any, size: int) -> list[Any]:
    return [job.prepare(number) for number in islice(numbers, size)]


def _distinct(job: Any, sizes: tuple[int, int] = (20, 200)) -> Burst:
    """Jobs that each have an argument of their own."""
    return Burst(lambda size: enqueue_many(_prepare(job, size)), sizes)


def _repeated(enqueue: Callable[[Any], object], value: object, sizes: tuple[int, int]) -> Burst:
    """Jobs that all have the same argument."""
    return Burst(lambda size: [enqueue(value) for _ in range(size)], sizes)


def _batch(job: Any, sizes: tuple[int, int]) -> Burst:
    callback = jobs.plain.prepare
    return Burst(lambda size: enqueue_batch(_prepare(job, size), on_success=callback(0)), sizes)


def _enqueue_chain(job: Any, size: int) -> None:
    last = job.enqueue(0)
    for number in range(1, size):
        last = job.using(after=last).enqueue(number)


#: The process pool is last, to be idle until then.
BURSTS: Final[Mapping[str, Burst]] = {
    "job": _distinct(jobs.plain),
    "job with one query": _distinct(jobs.query, (20, 100)),
    "job that saves a row": _distinct(jobs.save, (20, 100)),
    "job that saves a row, in one group": _distinct(jobs.save.using(group="only"), _FEW),
    "job that saves a row, with concurrency=1": _distinct(jobs.save_alone, _FEW),
    "job that saves a row, in a chain": Burst(partial(_enqueue_chain, jobs.save), _FEW),
    "job, async": _distinct(jobs.in_loop),
    "job with a result": _distinct(jobs.result),
    "job, encrypted": _distinct(jobs.encrypted),
    "job with typed arguments": _repeated(jobs.typed.enqueue, jobs.make_lines(1), (20, 100)),
    "job of django.tasks": _repeated(jobs.task.enqueue, 0, (20, 100)),
    "job that sends mail": _repeated(send_mail, 10, _FEW),
    "job with max_attempts=1": _distinct(jobs.once),
    "job, atomic": _distinct(jobs.atomic, _FEW),
    "job with unique_by": _distinct(jobs.unique),
    "job with unique_for": _distinct(jobs.throttled, (20, 100)),
    "job, debounced": _distinct(jobs.debounced, _FEW),
    "job with group_by": _distinct(jobs.grouped, (20, 100)),
    "job in one group": _distinct(jobs.plain.using(group="only"), _FEW),
    "job with concurrency": _distinct(jobs.limited, _FEW),
    "job with a rate limit": _distinct(jobs.rate_limited, (20, 100)),
    "job with a limit by key": _distinct(jobs.limited_by_key, (20, 100)),
    "job with a breaker": _distinct(jobs.guarded),
    "job with on_failure": _distinct(jobs.hooked),
    "job with one retry": _distinct(jobs.flaky, _FEW),
    "job that enqueues one": _distinct(jobs.spawn, _FEW),
    "job in a chain": Burst(partial(_enqueue_chain, jobs.plain), _FEW),
    "job in a batch": _batch(jobs.plain, (20, 200)),
    "job that adds to its batch": _batch(jobs.grow, _FEW),
    "job with 100 progress calls": _repeated(jobs.progress.enqueue, 100, (20, 100)),
    "job with 1 step": _repeated(jobs.workflow.enqueue, 1, _FEW),
    "job with 50 steps": _repeated(jobs.workflow.enqueue, 50, (1, 4)),
    "job with 50 steps and unique_by": _distinct(jobs.unique_workflow, (1, 4)),
    "job in the process pool": _distinct(jobs.in_process, (20, 100)),
}
