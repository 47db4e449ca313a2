"""Run Celery's integration tests; fail if one fails that ``exceptions.toml`` doesn't list."""

from __future__ import annotations

import argparse
import shutil
import signal
import sys
import tomllib
from collections import Counter
from importlib.metadata import version
from pathlib import Path

from tools.postgres import PostgresServer
from tools.postgres_binaries import home

from .running import BACKENDS, FILES, Setup, run_suite


def check_setup(url: str, setup: Setup, options: argparse.Namespace) -> bool:
    """Run the suite and print the result; return whether every failure is a listed exception."""
    listed = tomllib.loads(Path(__file__).with_name("exceptions.toml").read_text())
    reasons = listed["all"] | listed["worker"][setup.worker] | listed["backend"][setup.backend]
    logs = options.logs.resolve() / setup.worker / setup.backend
    shutil.rmtree(logs, ignore_errors=True)
    selection = [*(f"t/integration/{name}" for name in FILES[setup.worker]), "-k", options.k]
    outcomes = run_suite(url, logs, setup, parts=options.parts, selection=selection)

    def list_failed() -> set[str]:
        return {name for name, outcome in outcomes.items() if outcome.word == "failed"}

    # Some tests allow dozens of tasks a second or two, which the other parts may leave no CPU for.
    if again := sorted(list_failed() - reasons.keys()):
        print("Running again, without the other tests:", *again, sep="\n    ", flush=True)
        selection = [f"t/integration/{name}" for name in again]
        outcomes |= run_suite(url, logs / "again", setup, parts=1, selection=selection)
    for name in sorted(list_failed()):
        if name in reasons:
            print(f"Known exception: {name}\n    {reasons[name]}")
        else:
            print(f"FAILED: {name}\n{outcomes[name].details[-1500:]}")
    counts = Counter(outcome.word for outcome in outcomes.values())
    summary = ", ".join(f"{count} {word}" for word, count in counts.most_common())
    print(f"Celery {version('celery')}, {setup}: {summary}", flush=True)
    return counts["passed"] > 0 and list_failed() <= reasons.keys()


def main() -> int:
    """Run the suite with each worker and each result backend."""
    parser = argparse.ArgumentParser(prog="python -m tests.celery.suite", description=__doc__)
    parser.add_argument("--backend", choices=BACKENDS, help="defaults to both")
    parser.add_argument("--worker", choices=FILES, help="defaults to both")
    parser.add_argument("--broker", choices=BACKENDS, default="pgjobs", help="redis, to compare")
    parser.add_argument("--parts", type=int, default=7, help="how many processes share the tests")
    parser.add_argument("--logs", type=Path, default=home() / "celery-suite")
    parser.add_argument("-k", default="", help="select tests, as in pytest")
    options = parser.parse_args()
    if options.broker == "redis" and options.worker != "celery":
        parser.error("--broker redis needs --worker celery")
    setups = [
        Setup(worker, backend, options.broker)
        for worker in ([options.worker] if options.worker else FILES)
        for backend in ([options.backend] if options.backend else BACKENDS)
    ]
    # Stop the servers and workers too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    print(f"The logs are in {options.logs}.", flush=True)
    with PostgresServer.ephemeral(settings={"fsync": False, "max_connections": 200}) as server:
        verdicts = [check_setup(server.url(), setup, options) for setup in setups]
    return 0 if all(verdicts) else 1


if __name__ == "__main__":
    sys.exit(main())
