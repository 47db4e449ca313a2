"""Find violated limits, group orders and dependencies from the ledger alone.

The lines of a ledger are in the order in which they were written, whichever process wrote them.

A zombie keeps running after its gates have correctly admitted others, so not every overlap is a
bug. But for a finished job that no operator has touched, the last attempt is the one that
succeeded, so it held its lease throughout. These attempts are the *witnesses*.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator
from typing import NamedTuple

from tests.ledger import Ledger


class Span(NamedTuple):
    """Where an attempt starts and ends among the events of the ledger."""

    start: int
    end: int


class GateJudge:
    """Compares what handlers did with the gates that producers gave to their jobs.

    Args:
        ledger: from a run in which every job has finished.
        committed: tokens of the enqueues that count. After a crash, ids of others are used again.
        touched: jobs that an operator may have cancelled or redriven.

    Attributes:
        witnesses: by their jobs.
    """

    def __init__(
        self, ledger: Ledger, *, committed: Collection[str], touched: Collection[int] = ()
    ) -> None:
        self._gates = {
            job_id: gates for token, job_id, gates in ledger.gates if token in committed
        }
        self._first: dict[tuple[int, str], int] = {}
        positions: dict[tuple[int, int, str], int] = {}
        last_claims: dict[int, int] = {}
        for position, event in enumerate(ledger.events):
            if event.job_id in self._gates:
                self._first.setdefault((event.job_id, event.name), position)
                positions[event.job_id, event.claim, event.name] = position
                last_claims[event.job_id] = max(event.claim, last_claims.get(event.job_id, 0))
        self.witnesses = {
            job_id: Span(positions[job_id, claim, "start"], positions[job_id, claim, "end"])
            for job_id, claim in last_claims.items()
            if (job_id, claim, "end") in positions and job_id not in touched
        }

    def problems(self) -> list[str]:
        """Return a sentence for each promise that was broken."""
        return [*self._crowds(), *self._overtakers(), *self._early_children()]

    def _crowds(self) -> Iterator[str]:
        steps = sorted(
            (position, sign, job_id)
            for job_id, span in self.witnesses.items()
            for position, sign in ((span.start, 1), (span.end, -1))
        )
        taken: Counter[str] = Counter()
        for _, sign, job_id in steps:
            for gate, (cost, room) in self._gates[job_id].seats.items():
                taken[gate] += sign * cost
                if sign > 0 and taken[gate] > room:
                    yield f"job {job_id} made it {taken[gate]} of {room} at {gate}"

    def _overtakers(self) -> Iterator[str]:
        last: dict[str, int] = {}
        for job_id, gates in self._gates.items():
            if gates.line and job_id in self.witnesses:
                ahead = last.get(gates.line)
                if ahead and self._first[job_id, "start"] < self.witnesses[ahead].end:
                    yield f"job {job_id} overtook job {ahead} in {gates.line}"
                last[gates.line] = job_id

    def _early_children(self) -> Iterator[str]:
        for job_id, gates in self._gates.items():
            start = self._first.get((job_id, "start"))
            if start is None:
                continue
            for parent in gates.parents:
                if parent in self.witnesses and start < self.witnesses[parent].end:
                    yield f"job {job_id} began before its parent {parent} had ended"
                elif gates.wants_success and start <= self._first.get((parent, "end"), start):
                    yield f"job {job_id} began though its parent {parent} had not succeeded"
