"""``mixed --case shares``: how one worker shares its threads between job names."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from math import inf
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from time import monotonic, sleep
from typing import Any, Final

from django_pgjobs import enqueue_many
from django_pgjobs.store.connections.sessions import connect

from .context import Context
from .database import our_database
from .peers.load import stop_marker
from .processes import wait_until
from .rows import clear
from .worker import worker

_SHORT, _LONG = 0, 1

#: The seconds of a job that outlasts its measurement.
_FOREVER: Final = 600


@dataclass(frozen=True)
class _Site:
    """A worker with ``options``, and the log in which its jobs record their starts."""

    options: tuple[str, ...]
    log: Path

    def add(self, name: int, jobs: int, seconds: float, **using: Any) -> None:
        from .share_jobs import JOBS  # noqa: PLC0415

        enqueue_many(JOBS[name].using(**using).prepare(seconds) for _ in range(jobs))

    def starts(self) -> list[tuple[int, float]]:
        lines = map(str.split, self.log.read_text().split("\n")[:-1])
        return [(int(name), float(at)) for name, at in lines]

    def times_of(self, name: int) -> list[float]:
        return [at for one, at in self.starts() if one == name]

    def wait_for(self, name: int, jobs: int, seconds: float) -> list[float]:
        until = monotonic() + seconds
        while len(times := self.times_of(name)) < jobs and monotonic() < until:
            sleep(0.2)
        return times

    @contextmanager
    def working(self) -> Iterator[None]:
        settings = {"JOB_MODULES": ["benchmarks.share_jobs"]}
        with worker("--queues=default", *self.options, settings=settings, waits=self.log):
            try:
                wait_until(lambda: len(self.starts()) >= 10, seconds=60)
                yield
            finally:
                stop_marker(self.log).touch()


def _later_long_jobs(site: _Site) -> str:
    site.add(_SHORT, 3_000, 0.005)
    site.add(_LONG, 20, _FOREVER)
    with site.working():
        short = site.wait_for(_SHORT, 2_500, seconds=10)[:2_500]
        # The last short jobs are prefetched, and then the long ones may have every thread.
        until = short[-1] if len(short) == 2_500 else inf
        long = sum(at < until for at in site.times_of(_LONG))
    return f"long ones took {long} threads; {len(short):,} of the first 2,500 short ones ran"


def _short_jobs_arrive(site: _Site) -> str:
    site.add(_LONG, 1, 2.5)
    site.add(_LONG, 29, _FOREVER)
    with site.working():
        site.add(_SHORT, 20, 0.005)
        return f"{len(site.wait_for(_SHORT, 20, seconds=6))} of 20 ran"


def _three_long_names(site: _Site) -> str:
    for name in range(_LONG, _LONG + 3):
        site.add(name, 20, _FOREVER)
    sent = []
    with site.working():
        for _ in range(15):
            sleep(0.2)
            sent.append(monotonic())
            site.add(_SHORT, 1, 0)
        started = site.wait_for(_SHORT, len(sent), seconds=2)
    if len(started) < len(sent):
        return f"{len(started)} of {len(sent)} ran"
    return f"median wait {median(b - a for a, b in zip(sent, started, strict=True)):.3f} s"


def _group(site: _Site) -> str:
    site.add(_LONG, 40_000, 0.001)
    with site.working():
        sent = monotonic()
        site.add(_SHORT, 30, 0, group="one")
        started = site.wait_for(_SHORT, 30, seconds=30)
    return f"{len(started)} of 30 ran in {max(started, default=inf) - sent:.1f} s"


def _many_names(site: _Site) -> str:
    for name in range(200):
        site.add(name, 30, 0.05)
    with site.working():
        with suppress(TimeoutError):
            wait_until(lambda: len(site.starts()) >= 1_000, seconds=30)
        counts = Counter(name for name, _ in site.starts()[:1_000])
    return f"{len(counts)} names in the first 1,000 jobs, at most {max(counts.values())} of one"


_MIXES: Final[dict[str, Callable[[_Site], str]]] = {
    "3,000 short jobs, then 20 long ones": _later_long_jobs,
    "20 short jobs when a thread comes free": _short_jobs_arrive,
    "a short job beside 3 long names": _three_long_names,
    "a group of 30 behind a backlog": _group,
    "200 names with a backlog": _many_names,
}


def measure_shares(context: Context) -> None:
    """Measure, print and record each mix, with and without an explicit concurrency."""
    with our_database(context.server_url, "shares"), connect("default", "benchmark") as connection:
        for mix, measure in _MIXES.items():
            for options in ((), ("--concurrency=10",)):
                # No thread comes free, and there is no spare one.
                if options and measure is _three_long_names:
                    continue
                clear(connection)
                with TemporaryDirectory() as directory:
                    (log := Path(directory) / "starts").touch()
                    result = measure(_Site(options, log))
                row = {"mix": mix, "options": " ".join(options), "result": result}
                context.report.add("shares", row)
    context.report.print_table(
        "shares", "mixed: the threads of one worker, by job name", ["mix", "options", "result"]
    )
