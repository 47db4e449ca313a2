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

from .running import BACKENDS, FILES, Outcome, run_suite


def report(backend: str, outcomes: dict[str, Outcome]) -> bool:
    """Print the failures and the counts; return whether every failure is a listed exception."""
    listed = tomllib.loads(Path(__file__).with_name("exceptions.toml").read_text())
    reasons = listed["all"] | listed[backend]
    failed = sorted(name for name, outcome in outcomes.items() if outcome.word == "failed")
    for name in failed:
        if name in reasons:
            print(f"known exception: {name}\n    {reasons[name]}")
        else:
            print(f"FAILED: {name}\n{outcomes[name].details[-1500:]}")
    counts = Counter(outcome.word for outcome in outcomes.values())
    summary = ", ".join(f"{count} {word}" for word, count in counts.most_common())
    print(f"Celery {version('celery')}, results in {backend}: {summary}", flush=True)
    return counts["passed"] > 0 and reasons.keys() >= set(failed)


def main() -> int:
    """Run the suite with each result backend."""
    parser = argparse.ArgumentParser(prog="python -m tests.celery.suite", description=__doc__)
    parser.add_argument("--backend", choices=BACKENDS, help="defaults to both")
    parser.add_argument("--parts", type=int, default=6, help="how many processes share the tests")
    parser.add_argument("--logs", type=Path, default=home() / "celery-suite")
    parser.add_argument("-k", default="", help="select tests, as in pytest")
    options = parser.parse_args()
    # Stop the servers and workers too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    print(f"The logs are in {options.logs}.", flush=True)
    is_good = True
    with PostgresServer.ephemeral(settings={"fsync": False, "max_connections": 200}) as server:
        for backend in [options.backend] if options.backend else BACKENDS:
            for old in options.logs.glob(f"{backend}_[0-9]*"):
                shutil.rmtree(old)
            outcomes = run_suite(
                server.url(),
                options.logs.resolve(),
                backend,
                parts=options.parts,
                selection=[*FILES, "-k", options.k],
            )
            is_good &= report(backend, outcomes)
    return 0 if is_good else 1


if __name__ == "__main__":
    sys.exit(main())
