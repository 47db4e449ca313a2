"""The entry point of a worker process that a supervisor starts."""

from __future__ import annotations

import sys
from typing import NoReturn

from django.core.management.base import CommandError

from ..worker.startup import run_in_project


def run_supervised(number: int, lifeline: int, maintains: int, options_json: str) -> NoReturn:
    """Run one of a supervisor's workers. Called in a new process.

    Args:
        number: the worker's number, starting at 1.
        lifeline: a file descriptor that reaches EOF when the worker should stop.
        maintains: 1 to run maintenance in this process too.
        options_json: the worker's options, encoded by ``supervise``.
    """
    run_in_project(lambda: _run(number, lifeline, maintains, options_json))


def _run(number: int, lifeline: int, maintains: int, options_json: str) -> NoReturn:
    # This imports the models, so it has to wait until the apps are ready.
    from .worker_process import decode_options, run_worker  # noqa: PLC0415

    try:
        run_worker(
            decode_options(options_json),
            maintains=bool(maintains),
            lifeline=lifeline,
            label=f"[{number}]",
        ).exit_process()
    except CommandError as error:
        sys.exit(f"CommandError: {error}")
