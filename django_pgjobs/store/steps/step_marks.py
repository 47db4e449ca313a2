"""Marks: what is known about a step besides its outcome.

A step is *unreached* if it is unfinished and the handler has returned without calling it again.
Its failure is *fatal* if it has ended the attempt. It is *unstorable* if its function returned a
value that can't be stored.
"""

from __future__ import annotations

from ..execute import Executor, execute, execute_alone, run
from ..run.handlers import has_transaction
from .step_rows import Step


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
        "is_parallel": step.is_parallel,
        "saw_cancellation": step.saw_cancellation,
        "is_alone": not has_transaction(connection),
        "is_unstorable": is_unstorable,
    }
    return bool(run(connection, "steps/open_step", params))


def mark_started(
    connection: Executor, job_id: int, fence_token: int, name: str, *, is_started: bool
) -> bool:
    """Record whether an open step may have had its effect; return False if the lease is lost."""
    params = {"job_id": job_id, "fence_token": fence_token, "name": name, "is_started": is_started}
    return bool(run(connection, "steps/mark_started", params))


def use_read_committed(connection: Executor) -> None:
    """Let the transaction that has just begun see marks that are committed later."""
    execute_alone(connection, "SET TRANSACTION ISOLATION LEVEL READ COMMITTED")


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
