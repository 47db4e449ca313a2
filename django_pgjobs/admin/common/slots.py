"""A worker's slots by queue. Its ``concurrency`` includes pools that its queues may not use."""

from __future__ import annotations

from dataclasses import dataclass

from ...models import JobWorker


@dataclass(frozen=True, slots=True)
class Slots:
    """The slots that some of a worker's queues can use, and how many of them are busy."""

    queues: list[str]
    busy: int
    total: int

    @property
    def load(self) -> float:
        """The busy fraction, from 0 to 1."""
        return min(1.0, self.busy / max(1, self.total))


def slots_of(worker: JobWorker) -> list[Slots]:
    """Return the slots as of the last heartbeat. Queues with the same numbers are listed once."""
    queues: dict[tuple[int, int], list[str]] = {}
    for queue in worker.queues:
        total = int(worker.slots.get(queue, {}).get("all", worker.concurrency))
        queues.setdefault((total - worker.free_for(queue), total), []).append(queue)
    found = [Slots(names, *numbers) for numbers, names in queues.items()]
    return found or [Slots([], worker.running, worker.concurrency)]


def count_slots(worker: JobWorker) -> int:
    """Return about how many slots its queues can use in all. It errs toward ``concurrency``."""
    return min(int(worker.concurrency), sum({slots.total for slots in slots_of(worker)}))
