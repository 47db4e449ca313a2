"""Run mixed jobs through one worker with maintenance, and fail if it keeps growing. Linux only."""

from __future__ import annotations

import argparse
import sys
from collections import Counter
from contextlib import contextmanager
from subprocess import DEVNULL
from time import monotonic, sleep

from tests.rig.runs import begin_run, end_run
from tests.rig.site import empty_site
from tests.soak.growth import find_growth

SAMPLES = 12

#: How many jobs are enqueued at once, and the seconds that the worker gets for them.
WAVE = 2_000
PATIENCE = 900


def parser():
    made = argparse.ArgumentParser(prog="python -m tests.soak", description=__doc__)
    add = made.add_argument
    add("--jobs", type=int, default=3_000_000, help="not counting those that handlers enqueue")
    add("--trace", action="store_true", help="name the lines that allocate; much slower")
    add("--log", action="store_true", help="keep the worker's output, which is large")
    return made


@contextmanager
def running_worker(folder, options):
    """Yield a worker's process, and set up Django in this process to enqueue for it."""
    with empty_site(folder, {"DJANGO_SETTINGS_MODULE": "tests.soak.settings"}) as site:
        site.set_up_django()
        variables = {"PYTHONTRACEMALLOC": str(int(options.trace))}
        streams = {} if options.log else {"stdout": DEVNULL, "stderr": DEVNULL}
        yield site.start("pgjobs_worker", "--maintain", variables=variables, **streams)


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
    folder = begin_run("soak")
    step = options.jobs // SAMPLES
    with running_worker(folder, options) as worker:
        for start in range(0, step * SAMPLES, step):
            samples.append(run_and_measure(worker, range(start, start + step)))
            print(f"after {start + step:,} jobs: {describe(samples[-1]['sizes'])}", flush=True)
    added = Counter(samples[-1]["objects"]) - Counter(samples[SAMPLES // 3]["objects"])
    print(f"Most added since the warm-up: {describe(dict(added.most_common(10)))}")
    growth = find_growth([sample["sizes"] for sample in samples])
    print(f"The worker keeps growing: {describe(growth)}" if growth else "The worker is bounded.")
    return end_run(folder, has_passed=not growth)


def describe(counts):
    return ", ".join(f"{count:,} {name}" for name, count in counts.items())


if __name__ == "__main__":
    sys.exit(main())
