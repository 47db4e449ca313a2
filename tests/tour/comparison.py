"""Compare what ordinary code does in a management command with what it does in many jobs."""

from __future__ import annotations

import json
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import redis

from tests.fixtures.workers import ROOT, wait_until
from tests.programs import require_program

JOBS = 200

#: What a host may open in all: a few for each of its slots, and far fewer than one for each job.
CONNECTIONS = 40

#: How many more descriptors or threads the last jobs may find than the first half did.
SLACK = 10

WORKER = [
    *("django", "pgjobs_worker", "--until-empty", "--queues", "everyday"),
    *("--concurrency", "4", "--async-concurrency", "8", "--process-concurrency", "1"),
]
RUN_JOBS = "from django_pgjobs.testing import run_jobs; run_jobs()"

#: For each host, the pools that get jobs, and the arguments of the ``python -m`` that runs them.
HOSTS = {
    "threads": (["threads"], WORKER),
    "async": (["async"], WORKER),
    "processes": (["processes"], WORKER),
    "embedded": (["threads", "async"], ["tests.tour.everyday.embedded"]),
    "run_jobs": (["threads", "async"], ["django", "shell", "--no-imports", "-c", RUN_JOBS]),
}

#: The documented differences: a function, its result in a job, and the hosts where it has that.
DIFFERENCES = [
    ("variable_from_startup", None, ["threads", "async", "embedded", "run_jobs"]),
    (
        "signal_handler",
        "Error: signal only works in main thread of the main interpreter",
        ["threads", "async", "embedded"],
    ),
]


@contextmanager
def redis_server(folder):
    """Run Redis on the socket that the settings name."""
    command = [require_program("redis-server"), "--port", "0", "--unixsocket", "redis.sock"]
    with subprocess.Popen([*command, "--save", ""], cwd=folder, stdout=subprocess.DEVNULL) as run:
        try:
            wait_until(Path(folder, "redis.sock").exists, "Redis listens")
            yield
        finally:
            run.kill()


def compare(host, environment):
    """Return what differs in a host's jobs, or keeps growing there. Empty if all is well."""
    pools, command = HOSTS[host]
    folder = Path(environment["TOUR_FOLDER"])
    notes = folder / "calls.jsonl"
    notes.unlink(missing_ok=True)
    run_module(["django", "everyday", str(JOBS // len(pools)), *pools], environment)
    with redis.Redis(unix_socket_path=str(folder / "redis.sock")) as server:
        server.config_resetstat()
        run_module(command, environment)
        accepted = server.info("stats")["total_connections_received"]
    reference, *calls = map(json.loads, notes.read_text().splitlines())
    assert len(calls) == JOBS

    expected = reference["results"]
    # An error is a result only where it is a listed difference.
    assert not any(str(result).startswith("Error: ") for result in expected.values()), expected
    expected |= {name: result for name, result, hosts in DIFFERENCES if host in hosts}
    problems = {
        name: f"{result!r} instead of {expected[name]!r}"
        for call in calls
        for name, result in call["results"].items()
        if result != expected[name]
    }
    connections = {"Redis": accepted, "PostgreSQL": len({call["session"] for call in calls})}
    for name, count in connections.items():
        if count > CONNECTIONS:
            problems[name] = f"{count} connections"
    for name in ("descriptors", "threads"):
        early = max(call[name] for call in calls[: JOBS // 2])
        late = min(call[name] for call in calls[-10:])
        if late > early + SLACK:
            problems[name] = f"{late} after at most {early}"
    return problems


def run_module(arguments, environment):
    done = subprocess.run(
        [sys.executable, "-m", *arguments],
        cwd=ROOT,
        env=environment,
        capture_output=True,
        text=True,
        timeout=240,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
