"""Fork a worker for each line of input, and print its process id.

Starting Python and Django every second would leave a small machine no CPU for the tasks.
"""

from __future__ import annotations

import os
import sys
from importlib import import_module

import django
from django.core.management import execute_from_command_line

if __name__ == "__main__":
    django.setup()
    import_module("django_pgjobs.celery.loading").load_app()
    for module in ("management.commands.pgjobs_worker", "celery.lifecycle", "celery.results"):
        import_module(f"django_pgjobs.{module}")
    while sys.stdin.readline():
        if pid := os.fork():
            print(pid, flush=True)
            continue
        os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
        options = ["--skip-checks", "--concurrency=4", "--process-concurrency=1"]
        execute_from_command_line(["manage.py", "pgjobs_worker", *options])
        sys.exit()
