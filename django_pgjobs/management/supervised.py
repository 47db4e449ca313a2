"""The entry point of a worker process that a supervisor starts."""

from __future__ import annotations

import sys
from typing import NoReturn

from django.core.management.base import CommandError

from ..worker.startup import run_in_project


def run_supervised(number: int, lifeline: int, maintenance: str, options_json: str) -> NoReturn:
    """Run one of a supervisor's workers. Called in a new process.

    Args:
        number: the worker's number, starting at 1.
        lifeline: a file descriptor that reaches EOF when the worker should stop.
        maintenance: the value of its ``MaintenanceMode``.
        options_json: the worker's options, encoded by ``supervise``.
    """
    run_in_project(lambda: _run(number, lifeline, maintenance, options_json))


def _run(number: int, lifeline: int, maintenance: str, options_json: str) -> NoReturn:
    # This imports the models, so it has to wait until the apps are ready.
    from .worker_process import MaintenanceMode, decode_options, run_worker  # noqa: PLC0415

    try:
        run_worker(
            decode_options(options_json),
            maintenance=MaintenanceMode(maintenance),
            lifeline=lifeline,
            label=f"[{number}]",
        ).exit_process()
    except CommandError as error:
        sys.exit(f"CommandError: {error}")
