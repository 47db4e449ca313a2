"""Targets of tests."""

from __future__ import annotations

from django_pgjobs.outbox import AsyncTarget, Target

SHELF = "tests.outbox.targets.Shelf"


class Shelf(Target):
    """Records the events that it gets, and rejects those whose data says so."""

    def __init__(self, name, *, size=100):
        super().__init__(name)
        self.size = size
        self.calls = []

    def send(self, events):
        self.calls.append(events)
        return [ValueError("Refused.") if event.data == "refuse" else None for event in events]


class AsyncShelf(AsyncTarget):
    """The same in an event loop."""

    def __init__(self, name):
        super().__init__(name)
        self.calls = []

    async def send(self, events):
        self.calls.append(events)
        return [None] * len(events)


class Unreachable(Target):
    """Raises an exception instead of returning it."""

    def send(self, events):
        raise ConnectionRefusedError


class AsyncUnreachable(AsyncTarget):
    """The same in an event loop."""

    async def send(self, events):
        raise ConnectionRefusedError
