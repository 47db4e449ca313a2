"""DBOS: queued workflows of five steps."""

from __future__ import annotations

from threading import Event

from dbos import DBOS

from .driving import STEPS, drive_workflows, url


@DBOS.step()
def count(number: int) -> int:
    """Return the number."""
    return number


@DBOS.workflow()
def workflow() -> None:
    """Run the steps."""
    for number in range(STEPS):
        count(number)


def _launch(*, queues: list[str]) -> None:
    DBOS(config={"name": "benchmark", "system_database_url": url(), "log_level": "WARNING"})
    DBOS.listen_queues(queues)
    DBOS.launch()


def fill(workflows: int) -> None:
    """Create the tables, and enqueue without running anything."""
    _launch(queues=[])
    # At its default of one poll per second, the queue would be the bottleneck.
    queue = DBOS.register_queue("default", worker_concurrency=20, polling_interval_sec=0.02)
    for _ in range(workflows):
        queue.enqueue(workflow)
    DBOS.destroy()


def work() -> None:
    """Run workflows until terminated."""
    _launch(queues=["default"])
    Event().wait()


if __name__ == "__main__":
    drive_workflows(fill, work)
