"""Context of a run: server, options and report, passed to every benchmark."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from typing import TypeVar

from .report import Report

Value = TypeVar("Value")


@dataclass(frozen=True, slots=True, kw_only=True)
class Context:
    """One run.

    Attributes:
        server_url: the URL of any database on the server to measure.
        is_quick: rough figures in about a tenth of the time.
        report: collects the results.
        peer_python: the interpreter of the compared queues, or None for the newest.
        peers: names of the queues to compare with.
        cases: names of the cases to measure; empty for all.
        seconds: how long ``steady`` and ``sustained`` measure, or None for their defaults.
        top: how many of the most expensive statements to list.
        revision: the git revision to compare with, or None.
    """

    server_url: str
    is_quick: bool
    report: Report
    peer_python: str | None
    peers: Collection[str]
    cases: Collection[str]
    seconds: int | None
    top: int | None
    revision: str | None

    def cases_of(self, known: Collection[str]) -> list[str]:
        """Return the chosen cases of a benchmark, or all if none of them was chosen."""
        return [case for case in known if case in self.cases] or list(known)

    def pick(self, full: Value, quick: Value) -> Value:
        """Return ``quick`` in a quick run, else ``full``."""
        return quick if self.is_quick else full
