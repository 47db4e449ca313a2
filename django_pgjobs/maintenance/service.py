"""Interface of maintenance services: one step at a time, without a loop, a thread or a sleep."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from math import inf
from typing import Any, Protocol

import psycopg


@dataclass(frozen=True, slots=True, kw_only=True)
class Report:
    """The result of a step.

    Attributes:
        touched: the ids or names of the changed rows.
        is_full: whether the step reached its batch size, so that there may be more to do.
        notes: additional values to log, by name.
        is_blocked: whether a lock kept the step from some of its work, which is retried soon.
        is_waiting: whether a single run has to wait for a grace period or a thread of the step.
        is_partial: whether the step is part of a sweep, which continues within a second.
        max_sleep: how many seconds the service may sleep if the work probe sees no work for it.
    """

    touched: Sequence[Any] = ()
    is_full: bool = False
    notes: dict[str, Any] | None = None
    is_blocked: bool = False
    is_waiting: bool = False
    is_partial: bool = field(default=False, compare=False)
    max_sleep: float = field(default=inf, compare=False)


class MaintenanceService(Protocol):
    """One maintenance task. It must be safe to run in several processes at once."""

    @property
    def name(self) -> str:
        """A unique name, used in logs and signals."""
        ...

    @property
    def interval(self) -> timedelta:
        """The time between runs, unless the service is asleep: see work_probe.py."""
        ...

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Process one batch; return a report of the changes.

        Raises:
            psycopg.Error: the step failed, without leaving partial changes.
        """
        ...
