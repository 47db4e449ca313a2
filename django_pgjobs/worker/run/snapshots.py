"""Snapshots: what a running handler is doing, for an operator who has asked."""

from __future__ import annotations

from dataclasses import dataclass

from ...definitions.attempts.context import captured_log
from ...definitions.attempts.errors import MAX_TRACEBACK, storable
from ..attempts import Attempt
from .stacks import stack_of_noted_task


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A handler's stack, which is empty if it isn't running, and its log so far."""

    stack: str = ""
    log: str | None = None


def take_snapshot(attempt: Attempt, stack: str) -> Snapshot:
    """Return the snapshot of a handler in this process, given the stack of its thread or task."""
    # A chunk's handler runs as the first of its jobs that could be decoded.
    contexts = [one.context for one in attempt.together]
    stack = next(filter(None, map(stack_of_noted_task, contexts)), stack)
    log = next(filter(None, map(captured_log, contexts)), None)
    return Snapshot(storable(stack, MAX_TRACEBACK), log.text(has_failed=True) if log else None)
