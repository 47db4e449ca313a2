"""``python -m benchmarks [names…] [--quick] [--json FILE]``"""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

import psycopg

# Django reads this on first use, so it overrides the caller's own project.
os.environ["DJANGO_SETTINGS_MODULE"] = "benchmarks.settings"

from . import (
    capacity,
    celery_tasks,
    enqueueing,
    handlers,
    horizon,
    idle,
    listeners,
    mixed,
    revisions,
    scaling,
    startup,
    steady,
    sustained,
    tuning,
    worker,
)
from .context import Context
from .database import server
from .distance import cases as distance
from .ordinary import cases as ordinary
from .peers import comparing, memory, rivals
from .peers.catalogue import PEERS
from .report import Report
from .width import table as width

BENCHMARKS: Final[dict[str, Callable[[Context], None]]] = {
    "scaling": scaling.run,
    "horizon": horizon.run,
    "sustained": sustained.run,
    "capacity": capacity.run,
    "enqueue": enqueueing.run,
    "listeners": listeners.run,
    "worker": worker.run,
    "tuning": tuning.run,
    "handlers": handlers.run,
    "free-threading": handlers.run_free_threading,
    "idle": idle.run,
    "steady": steady.run,
    "ordinary": ordinary.run,
    "width": width.run,
    "mixed": mixed.run,
    "memory": memory.run,
    "startup": startup.run,
    "celery": celery_tasks.run,
    "revisions": revisions.run,
    "peers": comparing.run,
    "rivals": rivals.run,
    "distance": distance.run,
}
NAMES: Final = sorted({*(peer.name for peer in PEERS), *rivals.RIVALS})


def main() -> int:
    """Run the named benchmarks, or all of them."""
    options = _parser().parse_args()
    report = Report()
    with server() as url:
        with psycopg.connect(url) as connection:
            report.server = str(connection.info.server_version)
        context = Context(
            server_url=url,
            is_quick=options.quick,
            report=report,
            peer_python=options.peer_python,
            peers=options.peer or NAMES,
            cases=options.case or (),
            seconds=options.seconds,
            top=options.top,
            revision=options.revision,
        )
        print(report.machine(), flush=True)
        for name in options.names or BENCHMARKS:
            BENCHMARKS[name](context)
            if options.json:
                report.write(options.json)
    return 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m benchmarks", description="Measure.")
    parser.add_argument("names", nargs="*", choices=[[], *BENCHMARKS], help="default: all")
    parser.add_argument("--quick", action="store_true", help="roughly, in a tenth of the time")
    parser.add_argument("--json", type=Path, metavar="FILE", help="write the results there too")
    with_cases = (
        handlers,
        mixed,
        memory,
        startup,
        celery_tasks,
        steady,
        revisions,
        ordinary,
        width,
        rivals,
        distance,
    )
    cases = sorted({case for benchmark in with_cases for case in benchmark.CASES})
    parser.add_argument("--case", action="append", choices=cases, help="of a benchmark with cases")
    parser.add_argument(
        "--seconds", type=_positive, help="of a run of `steady`, or a long run of `sustained`"
    )
    parser.add_argument(
        "--top", type=_positive, metavar="N", help="list the most expensive statements"
    )
    parser.add_argument("--peer", action="append", choices=NAMES, help="compare with this only")
    parser.add_argument(
        "--peer-python",
        metavar="PATH",
        help="interpreter of the compared queues, or the standard build for `free-threading`",
    )
    parser.add_argument(
        "--revision", help="for `revisions` (default: HEAD), `width` and `distance`"
    )
    return parser


def _positive(text: str) -> int:
    if not text.isdecimal() or not int(text):
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number above zero")
    return int(text)


if __name__ == "__main__":
    sys.exit(main())
