"""The cases of ``memory`` that run a project of ordinary size in several processes."""

from __future__ import annotations

import shutil
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from statistics import median
from subprocess import Popen
from time import monotonic
from typing import Final, NamedTuple

from ..celery_tasks import redis
from ..context import Context
from ..processes import kill_tree, wait_until
from ..usage import tree_megabytes, tree_seconds
from .catalogue import Peer
from .comparing import set_up
from .environments import Unavailable
from .program import Program
from .rivals import shop_peer

_PACKAGES: Final = ("wagtail", "django-allauth", "boto3", "openai", "pandas")

#: Memory is read when each process has run this many jobs. The second collects garbage.
_JOBS_EACH: Final = 5

#: The jobs sleep, so that the first process to start leaves some of the backlog to the last.
_BACKLOG: Final = 600
_SLEEP: Final = 0.5

#: A rate is measured for at least this many seconds, and this many jobs of each slot.
_SECONDS: Final = 5
_LAPS: Final = 3

_OURS: Final = "django-pgjobs"
_COMMANDS: Final = {
    _OURS: "django pgjobs_worker",
    "celery": f"celery -A {__package__}.adapters.shop.tasks worker -l INFO "
    f"--include {__package__}.adapters.cms.tasks",
    "huey": "django run_huey",
    "dramatiq": "django rundramatiq",
}

Figures = dict[str, float]


class _Worker(NamedTuple):
    """A queue's worker, and how many of its processes run jobs."""

    queue: str
    options: str
    processes: int


class _Run(NamedTuple):
    """A job that a process has run, at a time on the monotonic clock."""

    pid: int
    at: float


class _Case(NamedTuple):
    title: str
    columns: Sequence[str]
    measure: Callable[[Program, _Worker], Figures]
    workers: Sequence[_Worker]


def run(context: Context, name: str) -> None:
    """Measure, print and record one of ``CASES``."""
    if shutil.which("redis-server") is None:
        print(f"memory: {name} is left out, there is no redis-server")
        return
    case = CASES[name]
    workers = [worker for worker in case.workers if worker.queue in {_OURS, *context.peers}]
    turns = defaultdict[_Worker, list[Figures]](list)
    with ExitStack() as stack:
        with redis() as broker:
            peers = {worker.queue: _peer(worker.queue, name, broker) for worker in workers}
            entries = dict(zip(peers, set_up(stack, context, list(peers.values())), strict=True))
        problems = {worker: entries[worker.queue].problem for worker in workers}
        for number in range(context.pick(3, 1)):
            print(f"  {name}, round {number + 1}", flush=True)
            # Reversed in every other round, so that a steady drift favors no queue.
            for worker in workers[::-1] if number % 2 else workers:
                if problems[worker]:
                    continue
                program = entries[worker.queue].program
                try:
                    turns[worker].append(_take_turn(context, name, program, worker))
                except (Unavailable, TimeoutError) as error:
                    problems[worker] = str(error)
    for worker in workers:
        row = worker._asdict() | entries[worker.queue].versions | {"problem": problems[worker]}
        if not problems[worker]:
            row |= {key: median(turn[key] for turn in turns[worker]) for key in case.columns}
        context.report.add(name, row | {"rounds": turns[worker]})
    columns = ["queue", "version", "options", *case.columns, "problem"]
    context.report.print_table(name, f"memory: {case.title}", columns)


def _peer(queue: str, case: str, broker: str) -> Peer:
    return replace(shop_peer(queue, case, broker), adapter="cms", extras=_PACKAGES)


def _take_turn(context: Context, case: str, program: Program, worker: _Worker) -> Figures:
    with redis() as broker, program.copy(context.server_url) as copy:
        return CASES[case].measure(replace(copy, peer=_peer(worker.queue, case, broker)), worker)


def _measure_size(program: Program, worker: _Worker) -> Figures:
    def is_warm(runs: Sequence[_Run]) -> bool:
        counts = Counter(run.pid for run in runs).values()
        return sum(count >= _JOBS_EACH for count in counts) >= worker.processes

    program.run("load", str(_BACKLOG), str(_SLEEP))
    began = monotonic()
    with _started(program, worker) as child:
        first, *_ = _wait_for_runs(program, child, is_warm)
        return {
            "MB": tree_megabytes(child.pid),
            "first job s": first.at - began,
            "CPU s": tree_seconds(child.pid),
        }


def _measure_rate(program: Program, worker: _Worker) -> Figures:
    def laps(runs: Sequence[_Run]) -> Sequence[_Run]:
        # The slots tend to finish together, so time whole laps, from the end of the first.
        return runs[worker.processes - 1 :: worker.processes]

    def is_enough(runs: Sequence[_Run]) -> bool:
        ends = laps(runs)
        is_long = len(ends) > _LAPS and ends[-1].at - ends[0].at >= _SECONDS
        return is_long or len(runs) == _BACKLOG

    program.run("load", str(_BACKLOG), "0")
    with _started(program, worker) as child:
        runs = _wait_for_runs(program, child, is_enough)
    if len({run.pid for run in runs}) < len(runs):
        raise Unavailable("a process ran several jobs")
    first, *others = laps(runs)
    return {"jobs/s": worker.processes * len(others) / (others[-1].at - first.at)}


@contextmanager
def _started(program: Program, worker: _Worker) -> Iterator[Popen[str]]:
    program.waits.write_text("")
    with program.worker(*_COMMANDS[worker.queue].split(), *worker.options.split()) as child:
        yield child
        # A graceful shutdown can take much longer than the turn.
        kill_tree(child.pid)


def _wait_for_runs(
    program: Program, child: Popen[str], is_enough: Callable[[Sequence[_Run]], bool]
) -> list[_Run]:
    def read() -> list[_Run]:
        if child.poll() is not None:
            raise Unavailable("its worker exited")
        lines = map(str.split, program.waits.read_text().splitlines())
        return [_Run(int(pid), float(at)) for pid, at in lines]

    wait_until(lambda: is_enough(read()), pause=0.2)
    return read()


CASES: Final = {
    "project": _Case(
        "all processes of a worker, in a project of ordinary size",
        ["MB", "first job s", "CPU s"],
        _measure_size,
        [
            _Worker(_OURS, "--concurrency 8", 1),
            _Worker(_OURS, "--processes 8 --concurrency 1", 8),
            _Worker(_OURS, "--processes 8 --concurrency 1 --preload", 8),
            _Worker(_OURS, "--pool processes --process-concurrency 8", 8),
            _Worker(_OURS, "--pool processes --process-concurrency 8 --preload", 8),
            _Worker("celery", "--concurrency 8", 8),
            _Worker("huey", "--workers 8 --worker-type process", 8),
            _Worker("dramatiq", "--processes 8 --threads 1", 8),
        ],
    ),
    "fresh-processes": _Case(
        "a new process for each job, in a project of ordinary size",
        ["jobs/s"],
        _measure_rate,
        [
            _Worker(_OURS, "--pool processes --process-concurrency 2", 2),
            _Worker(_OURS, "--pool processes --process-concurrency 2 --preload", 2),
            _Worker("celery", "--concurrency 2 --max-tasks-per-child 1", 2),
        ],
    ),
}
