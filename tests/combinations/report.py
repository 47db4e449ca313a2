"""Check a ledger against all promises, and describe the violations."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass

from tests.combinations.history import Enqueue, History, histories
from tests.combinations.promises import PROMISES

#: Fields that are times, and fields that only the checks need.
TIMES = {"began", "claimed_at", "ended_at"}
HIDDEN = {"event", "tenant", "at", "call"}


@dataclass
class Violation:
    """A broken promise, with the enqueues, lives, runs or texts that show it."""

    promise: object
    scenario: int
    history: History
    evidence: tuple

    def lines(self):
        """Return the lines of the ledger about the jobs and requests of the evidence."""
        jobs = {getattr(one, "job", None) for one in self.evidence} - {None}
        enqueues = [one for one in self.evidence if isinstance(one, Enqueue)]
        enqueues += [one for one in self.history.calls if one.job in jobs]
        labels, requests = {one.label for one in enqueues}, {one.request for one in enqueues}
        own = [
            line
            for line in self.history.lines
            if line.get("job") in jobs
            or (line["event"] == "enqueue" and line["label"] in labels)
            or (line["event"] == "close" and line["request"] in requests)
        ]
        workers = {line.get("worker") for line in own}
        end = max((line.get("ended_at", 0) for line in own), default=0)
        signals = self.history.events("signal")
        own += [vars(one) for one in signals if one.worker in workers and one.at < end]
        return sorted(own, key=lambda line: line["at"])

    def describe(self, seed):
        """Return the seed, the promise and the lines, with times from the scenario's start."""
        start = self.history.calls[0].began
        return "\n".join(
            [
                f"BROKEN {self.promise.__name__}: seed {seed}, scenario {self.scenario}",
                "  " + " ".join(self.promise.__doc__.split()),
                "  See " + ", ".join(map(str, self.evidence)),
                *(_format(line, start) for line in self.lines()),
            ]
        )


def find_violations(lines):
    """Return the violations in the lines of a ledger."""
    return [
        Violation(promise, scenario, history, evidence)
        for scenario, history in histories(lines).items()
        for promise in PROMISES
        for evidence in promise(history)
    ]


def describe(violations, seed, examples=1):
    """Return the shortest examples of each broken promise, and the scenarios that break it."""
    parts = []
    for promise in PROMISES:
        if own := [one for one in violations if one.promise is promise]:
            shortest = sorted(own, key=lambda one: len(one.lines()))[:examples]
            scenarios = " ".join(map(str, sorted({one.scenario for one in own})))
            parts += [one.describe(seed) for one in shortest]
            parts.append(f"  {promise.__name__} is broken in scenarios {scenarios}\n")
    return "\n".join(parts)


def count_events(lines):
    """Count what happened in a run, to show what it has exercised."""
    details = {"finished": "status", "attempt": "outcome", "signal": "signal"}
    return Counter(line[details.get(line["event"], "event")] for line in lines)


def _format(line, start):
    words = []
    for name, value in line.items():
        if name in TIMES and value:
            words.append(f"{name}={value - start:.3f}")
        elif name == "kind" and isinstance(value, dict):
            words.append(f"kind=({_format_kind(value)})")
        elif name not in HIDDEN and (value or name in {"created", "committed", "key"}):
            words.append(f"{name}={value}")
    return f"  {line['at'] - start:8.3f} {line['event']:<9} {' '.join(words)}"


def _format_kind(kind):
    return " ".join(name if value is True else str(value) for name, value in kind.items() if value)
