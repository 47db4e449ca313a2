"""Steady producer: its jobs all succeed, so any failure or alert comes from the database."""

from __future__ import annotations

import signal
from random import Random

import django

from django_pgjobs.producer.enqueueing import EnqueuedJob
from tests.chaos.producer import KEYS, PAUSE, Producer
from tests.ledger import Gates, note_gates

#: The slow ones are in flight when the primary goes away.
KINDS = ("quick", "quick_async", "stubborn", "transfer", "transfer_slowly", "step")


class SteadyProducer(Producer):
    """Enqueues one job per transaction. Only one may run, or a group's order would be unknown."""

    def run(self, *opening: str) -> None:
        """Enqueue until ``stop`` is called."""
        while not self._stopping.wait(PAUSE):
            self.enqueue(self._one_job)

    def _one_job(self, token: str) -> list[EnqueuedJob]:
        from tests.chaos import jobs

        kind = self._random.choice(KINDS)
        if kind != "step":
            return [getattr(jobs, kind).enqueue(token=token)]
        group = f"group {self._random.randrange(KEYS)}"
        job = jobs.step.using(group=group).enqueue(token=token, failures=0)
        note_gates(token, job.id, Gates(seats={group: (1, 1)}, line=group))
        return [job]


def main() -> None:
    """Run a producer until SIGTERM."""
    django.setup()
    producer = SteadyProducer(Random(1), "producer")
    signal.signal(signal.SIGTERM, lambda number, frame: producer.stop())
    print("@ producer started", flush=True)
    producer.run()


if __name__ == "__main__":
    main()
