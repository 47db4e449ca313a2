"""Run mixed jobs through one worker with maintenance, and fail if it keeps growing. Linux only."""

from __future__ import annotations

import argparse
import os
import signal
import subprocess
import sys
from collections import Counter
from contextlib import contextmanager
from time import monotonic, sleep

import django
from django.core.management import call_command

from tests.soak.growth import find_growth
from tools.postgres import PostgresServer

SAMPLES = 12

#: How many jobs are enqueued at once, and the seconds that the worker gets for them.
WAVE = 2_000
PATIENCE = 900


def parser():
    made = argparse.ArgumentParser(prog="python -m tests.soak", description=__doc__)
    add = made.add_argument
    add("--jobs", type=int, default=3_000_000, help="not counting those that handlers enqueue")
    add("--trace", action="store_true", help="name the lines that allocate; much slower")
    add("--log", default=os.devnull, help="a file for the worker's output")
    return made


@contextmanager
def running_worker(options):
    """Yield a worker's process, and set up Django in this process to enqueue for it."""
    with PostgresServer.ephemeral(settings={"fsync": False}) as server:
        os.environ.update(DATABASE_URL=server.url(), DJANGO_SETTINGS_MODULE="tests.soak.settings")
        django.setup()
        call_command("migrate", verbosity=0)
        command = [sys.executable, "-m", "django", "pgjobs_worker", "--maintain"]
        variables = os.environ | {"PYTHONTRACEMALLOC": str(int(options.trace))}
        with (
            open(options.log, "w") as log,
            subprocess.Popen(command, env=variables, stdout=log, stderr=log) as worker,
        ):
            try:
                yield worker
            finally:
                worker.terminate()


def run_and_measure(worker, numbers):
    """Run one job for each number, and return the measurements of the worker afterward."""
    # These need Django's settings, which need the server.
    from django_pgjobs import enqueue_many
    from django_pgjobs.models import ActiveJob, CompletedJob
    from tests.soak.jobs import MIX, doomed, measure

    def drain():
        deadline = monotonic() + PATIENCE
        while ActiveJob.objects.exists():
            assert worker.poll() is None, "The worker has exited; see --log."
            assert monotonic() < deadline, "The worker is stuck; see --log."
            sleep(0.2)

    for start in range(0, len(numbers), WAVE):
        enqueue_many(
            MIX[number % len(MIX)].using(tenant=number).prepare(number=number)
            for number in numbers[start : start + WAVE]
        )
        drain()
    measured = measure.enqueue()
    drain()
    failed = CompletedJob.objects.exclude(status="completed").exclude(job_name=doomed.name).first()
    assert failed is None, f"{failed}: {failed.error_message}"
    return measured.result


def main():
    """Return 1 if the worker kept growing."""
    options, samples = parser().parse_args(), []
    if options.jobs < SAMPLES:
        parser().error(f"--jobs must be at least {SAMPLES}")
    # Exit through the cleanup that stops the child processes.
    signal.signal(signal.SIGTERM, lambda number, frame: sys.exit(128 + number))
    step = options.jobs // SAMPLES
    with running_worker(options) as worker:
        for start in range(0, step * SAMPLES, step):
            samples.append(run_and_measure(worker, range(start, start + step)))
            print(f"after {start + step:,} jobs: {describe(samples[-1]['sizes'])}", flush=True)
    added = Counter(samples[-1]["objects"]) - Counter(samples[SAMPLES // 3]["objects"])
    print(f"Most added since the warm-up: {describe(dict(added.most_common(10)))}")
    growth = find_growth([sample["sizes"] for sample in samples])
    print(f"The worker keeps growing: {describe(growth)}" if growth else "The worker is bounded.")
    return int(bool(growth))


def describe(counts):
    return ", ".join(f"{count:,} {name}" for name, count in counts.items())


if __name__ == "__main__":
    sys.exit(main())
