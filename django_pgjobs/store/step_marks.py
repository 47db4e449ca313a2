"""Marks: what is known about a step besides its outcome. An ordinary step writes none.

A step is *unreached* if it is unfinished and the handler has returned without calling it again.
Its failure is *fatal* if it has ended the attempt. It has *stopped early* if its function saw a
cancellation and returned, and it is *unstorable* if its function returned a value that can't be
stored.
"""

from __future__ import annotations

from .execute import Executor, execute, run
from .steps import Step


def open_step(
    connection: Executor, job_id: int, fence_token: int, step: Step, *, is_unstorable: bool = False
) -> bool:
    """Store a step without an outcome; return False if the lease is lost."""
    params = {
        "job_id": job_id,
        "fence_token": fence_token,
        "name": step.name,
        "position": step.position,
        "is_started": step.is_started,
        "stopped_early": step.stopped_early,
        "is_unstorable": is_unstorable,
    }
    return bool(run(connection, "steps/open_step", params))


def mark_unreached(connection: Executor, job_id: int, fence_token: int, names: list[str]) -> None:
    """Mark these steps as unreached, and no others."""
    params = {"job_id": job_id, "fence_token": fence_token, "names": names}
    execute(connection, "steps/mark_unreached", params)


def mark_fatal(connection: Executor, job_id: int, fence_token: int, names: list[str]) -> None:
    """Record that the recorded failures of these steps have ended the attempt."""
    params = {"job_id": job_id, "fence_token": fence_token, "names": names}
    execute(connection, "steps/mark_fatal", params)


def mark_replayed(
    connection: Executor, job_id: int, fence_token: int, name: str, replayed_as: str | None
) -> None:
    """Record the base class that a replay raises in place of a step's missing exception class."""
    params = {"job_id": job_id, "fence_token": fence_token, "name": name}
    execute(connection, "steps/mark_replayed", params | {"replayed_as": replayed_as})
