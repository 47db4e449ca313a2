"""``peers``: throughput and latency of other job queues, on the same server in the same run."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from random import sample, uniform
from statistics import median
from tempfile import TemporaryDirectory
from time import monotonic, sleep
from typing import Any, Final

import psycopg

from ..context import Context
from ..database import database
from ..report import percentile
from ..turns import range_of
from . import throughput
from .catalogue import OURS, PEERS, Peer
from .environments import Unavailable, environment, newest_python, python_version, version
from .probe import read_waits
from .program import Program

#: The jobs per second that a queue's first backlog is sized for.
_FIRST_RATE: Final = 1_000

#: Seconds between two jobs of an idle worker. Random, so that they don't align with polling.
_PAUSE: Final = (0.2, 0.6)

#: Seconds to wait for a job to start.
_TIMEOUT: Final = 60


@dataclass(slots=True, eq=False)
class Entry:
    """The results of one queue so far.

    Attributes:
        peer: the queue.
        program: its adapter, once it is installed and has its tables.
        versions: of its package and of Python.
        problem: why results are missing.
        figures: each figure, of each round.
        waits: milliseconds, of all rounds.
    """

    peer: Peer
    program: Program = field(init=False)
    versions: dict[str, str] = field(default_factory=dict)
    problem: str | None = None
    figures: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    waits: list[float] = field(default_factory=list)

    @contextmanager
    def guarded(self) -> Iterator[None]:
        """Record an error of this queue, so that the others can go on."""
        try:
            yield
        except (Unavailable, psycopg.Error) as error:
            self.problem = str(error).splitlines()[0]


Producers = Mapping[Entry, Callable[[str], float]]


def run(context: Context) -> None:
    """Measure every queue; print them, and ours against each."""
    others = [peer for peer in PEERS if peer.name in context.peers]
    with ExitStack() as stack:
        entries = set_up(stack, context, [*OURS, *others])
        measure(context, entries, turn=context.pick(3, 1), idle=context.pick(18, 3))
    _report(context, entries)


def set_up(stack: ExitStack, context: Context, peers: Sequence[Peer]) -> list[Entry]:
    """Install the queues on the same Python, and give each a database until ``stack`` closes."""
    python = context.peer_python or newest_python()
    entries = [Entry(peer) for peer in peers]
    for entry in entries:
        with entry.guarded():
            _set_up(stack, context, entry, python)
    return entries


def measure(context: Context, entries: Sequence[Entry], *, turn: float, idle: float) -> None:
    """Measure throughput for ``turn`` seconds per round, and latency for ``idle`` seconds.

    The queues take turns, and medians count, so that a busy machine slows all of them.
    """
    rounds = context.pick(3, 1)
    for number in range(rounds):
        print(f"  throughput, round {number + 1}", flush=True)
        # Reversed in every other round, so that a steady drift favors no queue.
        for entry in working(entries[::-1] if number % 2 else entries):
            with entry.guarded():
                _measure_throughput(context, entry, turn)
    print("  latency and single enqueues", flush=True)
    with ExitStack() as stack:
        producers = {e: stack.enter_context(e.program.producer()) for e in working(entries)}
        _measure_latency(producers, rounds, seconds=idle)
        for _ in range(rounds):
            _measure_enqueues(producers, turns=context.pick(10, 3))


def working(entries: Sequence[Entry] | Producers) -> list[Entry]:
    """Return the entries that have had no problem."""
    return [entry for entry in entries if not entry.problem]


def _set_up(stack: ExitStack, context: Context, entry: Entry, python: str) -> None:
    peer = entry.peer
    interpreter = environment(peer, python)
    entry.versions = {"version": version(peer, interpreter), "Python": python_version(interpreter)}
    url = stack.enter_context(database(context.server_url, peer.slug))
    directory = stack.enter_context(TemporaryDirectory())
    entry.program = Program(peer, interpreter, url, Path(directory) / "waits")
    entry.program.run("setup")


def _measure_throughput(context: Context, entry: Entry, seconds: float) -> None:
    expected = max(entry.figures["jobs/s"], default=_FIRST_RATE)
    rates = throughput.measure(entry.program, context.server_url, seconds, expected)
    for name, rate in rates.items():
        entry.figures[name].append(rate)


def _measure_latency(producers: Producers, rounds: int, *, seconds: float) -> None:
    """Keep all workers running and idle, and send a job to each in turn."""
    with ExitStack() as stack:
        for entry in producers:
            stack.enter_context(entry.program.worker())
        # The first jobs wait for startup, and open connections.
        for _ in range(3):
            _send_to_each(working(producers), producers)
        for _ in range(rounds):
            order = sample(list(producers), len(producers))
            until, passes = monotonic() + seconds, []
            while monotonic() < until and working(order):
                passes.append(_send_to_each(working(order), producers))
            for entry in working(order):
                waits = [one[entry] for one in passes]
                entry.waits += waits
                entry.figures["p50 ms"].append(median(waits))


def _send_to_each(entries: Sequence[Entry], producers: Producers) -> dict[Entry, float]:
    """Return the milliseconds that one job of each queue waited. Only one job exists at a time."""
    waits = {}
    for entry in entries:
        with entry.guarded():
            entry.program.waits.unlink(missing_ok=True)
            until = producers[entry]("stamp") + _TIMEOUT
            found: list[float] = []
            while not found:
                if monotonic() > until:
                    raise Unavailable(f"its idle worker did not start a job in {_TIMEOUT} s")
                sleep(0.015)
                found = read_waits(entry.program.waits)
            waits[entry] = found[0] * 1000
        sleep(uniform(*_PAUSE) / len(entries))
    return waits


def _measure_enqueues(producers: Producers, *, turns: int) -> None:
    """Measure a round of single enqueues in short turns: a commit's time drifts within seconds."""
    rates = defaultdict(list)
    for _ in range(turns):
        for entry in working(producers):
            with entry.guarded():
                rates[entry].append(producers[entry]("single"))
    for entry in working(producers):
        entry.figures["single enqueues/s"].append(median(rates[entry]))


def _report(context: Context, entries: Sequence[Entry]) -> None:
    report = context.report
    default, tuned, tuned_async, *others = entries
    for entry in entries:
        report.add("peers", row_of(entry))
    for other in working(others):
        ratios = {
            "queue": other.peer.name,
            "jobs/s": _ratio(default, other, "jobs/s"),
            "jobs/s, tuned": _ratio(tuned, other, "jobs/s"),
            "jobs/s, tuned async": _ratio(tuned_async, other, "jobs/s"),
            "single enqueues/s": _ratio(default, other, "single enqueues/s"),
            "bulk enqueues/s": _ratio(default, other, "bulk enqueues/s"),
            "p50 ms": _ratio(other, default, "p50 ms"),
        }
        report.add("peers_ratios", ratios)
    report.print_table(
        "peers",
        "peers: one worker process, jobs that do nothing, history kept",
        ["queue", "jobs/s", "single enqueues/s", "bulk enqueues/s", "p50 ms", "p95 ms", "waits"],
    )
    report.print_table(
        "peers",
        "peers: versions and settings",
        ["queue", "version", "Python", "settings", "problem"],
    )
    if working(others):
        report.print_table(
            "peers_ratios",
            "peers: how many times better django-pgjobs is, with its defaults unless tuned "
            "(median of the rounds, and range)",
            list(report.results["peers_ratios"][0]),
        )


def row_of(entry: Entry) -> dict[str, Any]:
    """Return the medians and settings of a queue, for the report."""
    return {
        "queue": entry.peer.name,
        **entry.versions,
        **{name: median(values) for name, values in entry.figures.items() if values},
        "p95 ms": percentile(entry.waits, 95),
        "waits": len(entry.waits),
        "settings": entry.peer.settings,
        "problem": entry.problem,
        "rounds": entry.figures,
    }


def _ratio(more: Entry, less: Entry, name: str) -> str | None:
    pairs = zip(more.figures[name], less.figures[name], strict=False)
    ratios = [one / other for one, other in pairs if other]
    return f"{median(ratios):.2f} ({range_of(ratios)})" if ratios else None
