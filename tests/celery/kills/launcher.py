"""Fork a worker for each line of input, and print its process id.

Starting Python and Django every second would leave a small machine no CPU for the tasks.
"""

from __future__ import annotations

import os
import sys
from importlib import import_module

import django
from django.core.management import execute_from_command_line

from .tasks import app

#: What each worker would import after the fork.
MODULES = {
    "celery": (
        "celery.bin.celery",
        "celery.apps.worker",
        "celery.worker.consumer",
        "django_pgjobs.celery.worker.bootstep",
    ),
    "pgjobs_worker": (
        "django_pgjobs.management.commands.pgjobs_worker",
        "django_pgjobs.celery.running.lifecycle",
    ),
}


def run_worker(worker: str) -> None:
    """Run a worker with four threads, or with one child process."""
    if worker == "celery":
        os.environ["CELERY_SKIP_CHECKS"] = "1"
        slots = 4 if app.conf.worker_pool == "threads" else 1
        # Mingling would take a second of the worker's short life.
        options = [f"--concurrency={slots}", f"--hostname={os.getpid()}@kills", "--without-mingle"]
        app.worker_main(["--quiet", "worker", *options])
    else:
        options = ["--skip-checks", "--concurrency=4", "--process-concurrency=1"]
        execute_from_command_line(["manage.py", "pgjobs_worker", "--queues=celery", *options])


if __name__ == "__main__":
    django.setup()
    app.set_default()
    import_module("django_pgjobs.celery.loading").load_app()
    for module in ("django_pgjobs.celery.results", *MODULES[sys.argv[1]]):
        import_module(module)
    while sys.stdin.readline():
        if pid := os.fork():
            print(pid, flush=True)
            continue
        os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
        run_worker(sys.argv[1])
        sys.exit()
