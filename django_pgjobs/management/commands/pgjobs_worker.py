"""``manage.py pgjobs_worker``: run a worker, or several under a supervisor."""

from __future__ import annotations

from argparse import ArgumentParser, ArgumentTypeError, BooleanOptionalAction
from collections.abc import Mapping
from contextlib import nullcontext
from typing import Any

from django.conf import settings as django_settings
from django.core.management.base import CommandError

from ...adapters.django_tests import is_test_run
from ...celery.discovery import prepare_worker
from ...celery.moving.checks import TASKS_TAG
from ...conf import get_settings, has_concurrency_key, is_set
from ...definitions.pools import ASYNC, PROCESSES, THREADS
from ...worker.options import (
    WorkerOptions,
    find_memory_per_worker,
    parse_queue_names,
    parse_queues,
)
from ...worker.preload.client import template
from ..arguments import positive
from ..autoreload import is_trial_run
from ..liveness import add_alive_file_option, start_liveness
from ..options import Many
from ..service_command import ServiceCommand
from ..shard_command import add_shard_option, chosen_shards
from ..stop_signals import Exit
from ..worker_process import MaintenanceMode, run_worker, supervise


class Command(ServiceCommand):
    help = (
        "Run a worker. On SIGTERM or SIGINT it shuts down gracefully; on a second signal it exits "
        "immediately."
    )

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "--queues",
            action=Many,
            type=queue,
            help="Queues to process, with optional weights, as in critical=5,default=3,bulk. "
            "Defaults to all queues, except those of Celery tasks.",
        )
        parser.add_argument(
            "--exclude-queues",
            action=Many,
            may_be_empty=True,
            help="Process all queues except these, as in video,bulk.",
        )
        parser.add_argument(
            "--strict",
            action="store_true",
            help="Process the queues strictly in the order of --queues, ignoring weights.",
        )
        parser.add_argument(
            "--concurrency",
            type=positive,
            help="Number of jobs to run concurrently in threads. Defaults to "
            "PGJOBS['CONCURRENCY'].",
        )
        parser.add_argument(
            "--async-concurrency",
            type=positive,
            help="Number of async jobs to run concurrently in the event loop. Defaults to "
            "PGJOBS['ASYNC_CONCURRENCY'].",
        )
        parser.add_argument(
            "--pool",
            choices=[THREADS, PROCESSES],
            default=THREADS,
            help="Where to run sync handlers that don't declare a pool. Defaults to threads.",
        )
        parser.add_argument(
            "--process-concurrency",
            type=positive,
            help="Number of jobs to run concurrently in the process pool. Defaults to "
            "PGJOBS['PROCESS_CONCURRENCY'].",
        )
        parser.add_argument(
            "--processes",
            type=positive,
            help="Run this many worker processes under a supervisor that restarts any that exit.",
        )
        parser.add_argument(
            "--preload",
            action="store_true",
            help="Load the project once, and fork the workers of --processes and the process "
            "pool from it, so that they start faster and share memory. Linux only.",
        )
        parser.add_argument(
            "--maintain",
            action=BooleanOptionalAction,
            help="Run maintenance as pgjobs_maintain does, or never run it. By default, a worker "
            "runs it while no such process does, except with --until-empty.",
        )
        parser.add_argument(
            "--reload",
            action="store_true",
            help="Restart when the code changes. For development; requires DEBUG = True.",
        )
        parser.add_argument(
            "--until-empty",
            action="store_true",
            help="Exit when no more jobs are ready to run. The exit code is 5 if a job died, 4 "
            "if no child process could be started, and 0 otherwise.",
        )
        add_shard_option(parser)
        parser.add_argument(
            "--steal",
            action="store_true",
            help="Also take jobs from the other shards while those given with --shard are idle.",
        )
        add_alive_file_option(parser)

    def check(self, *args: Any, **kwargs: Any) -> None:
        """Also check the Celery tasks, which other commands don't import."""
        super().check(*args, **kwargs)
        prepare_worker()
        super().check(tags=[TASKS_TAG], include_deployment_checks=True)

    def serve(self, options: dict[str, Any]) -> Exit | None:
        if options["reload"]:
            _check_reload(options)
        if options["until_empty"] and (options["processes"] is not None or options["reload"]):
            raise CommandError("--until-empty can't be combined with --processes or --reload.")
        if options["alive_file"] and options["processes"] is not None:
            raise CommandError("--alive-file can't be combined with --processes.")
        if options["strict"] and not options["queues"]:
            raise CommandError("--strict requires --queues. List the most urgent queue first.")
        settings = get_settings()
        worker_options = WorkerOptions(
            queues=_join_weights(options["queues"]),
            excluded_queues=_read_excluded_queues(options),
            is_strict=options["strict"],
            concurrency=options["concurrency"] or settings.concurrency,
            is_concurrency_default=not (options["concurrency"] or has_concurrency_key()),
            async_concurrency=options["async_concurrency"] or settings.async_concurrency,
            settings=settings,
            pool=options["pool"],
            process_concurrency=options["process_concurrency"],
            until_empty=options["until_empty"],
            shards=chosen_shards(options),
            steals=options["steal"],
            memory_bytes=find_memory_per_worker(settings, options["processes"] or 1),
            chosen_pools=_list_chosen_pools(options),
            prints_every_success=options["verbosity"] > 1,
        )
        # --reload runs the command once on trial, only to see whether the new code loads.
        if is_trial_run():
            return None
        # The template is a process that has loaded the project once, and forks each child.
        with template.running() if options.get("preload") else nullcontext():
            return self._run(worker_options, options)

    def _run(self, worker_options: WorkerOptions, options: dict[str, Any]) -> Exit:
        maintenance = _choose_maintenance(options)
        if options["processes"] is None:
            start_liveness(options["alive_file"])
            return run_worker(
                worker_options,
                maintenance=maintenance,
                reloads=options["reload"],
                owns_process=self.owns_process,
            )
        start_liveness()
        return supervise(options["processes"], worker_options, maintenance=maintenance)


def _choose_maintenance(options: dict[str, Any]) -> MaintenanceMode:
    if options["maintain"] is not None:
        return MaintenanceMode.DEDICATED if options["maintain"] else MaintenanceMode.OFF
    # These workers should run the jobs that they were given, and no scheduled ones besides.
    if options["until_empty"] or is_test_run():
        return MaintenanceMode.OFF
    return MaintenanceMode.STAND_IN


def _read_excluded_queues(options: dict[str, Any]) -> list[str]:
    excluded = options.get("exclude_queues")
    if excluded and options["queues"]:
        raise CommandError("--exclude-queues can't be combined with --queues.")
    try:
        return parse_queue_names(excluded)
    except ValueError as error:
        raise CommandError(f"--exclude-queues: {error}") from None


def _list_chosen_pools(options: dict[str, Any]) -> list[str]:
    """Return the pools whose size was set explicitly, by an option or in the settings."""
    names = {THREADS: "concurrency", ASYNC: "async_concurrency"}
    return [pool for pool, name in names.items() if options[name] or is_set(name.upper())]


def _check_reload(options: dict[str, Any]) -> None:
    if not django_settings.DEBUG:
        raise CommandError(
            "--reload is for development, but settings.DEBUG is False. In production, restart the "
            "worker on each deploy."
        )
    if options["processes"] is not None:
        raise CommandError("--reload can't be combined with --processes.")
    if options.get("preload"):
        raise CommandError("--reload can't be combined with --preload.")


def queue(value: str | Mapping[str, int]) -> str:
    """Check an item of ``--queues``, or a dict of weights. Return it in the form ``a=2,b``."""
    if isinstance(value, Mapping):
        value = ",".join(f"{name}={weight}" for name, weight in value.items())
    text = "=".join(part.strip() for part in str(value).split("="))
    try:
        parse_queues(text)
    except ValueError as error:
        raise ArgumentTypeError(str(error)) from None
    return text


def _join_weights(entries: list[str]) -> dict[str, int] | None:
    try:
        return parse_queues(",".join(entries)) if entries else None
    except ValueError as error:
        raise CommandError(f"--queues: {error}") from None
