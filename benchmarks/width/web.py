"""What the site's web process does."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Final

from django.db import transaction

from .bursts import BURSTS
from .calls import CALLS, TESTS, Call

_ROWS: Final = {**CALLS, **TESTS}


class Web:
    """The commands that the benchmark sends."""

    def __init__(self) -> None:
        self._calls: list[Call] = []
        self._staged = ExitStack()

    def list_calls(self) -> dict[str, tuple[tuple[int, int], int, bool]]:
        """Return the sizes of each call, how many make a turn, and whether it is a test."""
        return {name: (row.sizes, row.times, name in TESTS) for name, row in _ROWS.items()}

    def stage_calls(self, name: str, size: int, times: int) -> None:
        """Prepare the calls of a turn."""
        self._calls = [_ROWS[name].stage(size) for _ in range(times)]

    def make_calls(self) -> None:
        """Make the prepared calls."""
        for call in self._calls:
            call()

    def list_bursts(self) -> dict[str, tuple[int, int]]:
        """Return the sizes of each burst."""
        return {name: burst.sizes for name, burst in BURSTS.items()}

    def stage(self, name: str, size: int) -> None:
        """Enqueue a burst of jobs, which workers don't see until ``commit``."""
        self._staged.enter_context(transaction.atomic())
        BURSTS[name].enqueue(size)

    def commit(self) -> None:
        """Commit the staged jobs."""
        self._staged.close()
