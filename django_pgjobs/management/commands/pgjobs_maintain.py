"""``manage.py pgjobs_maintain``: run the maintenance process."""

from __future__ import annotations

from argparse import ArgumentParser
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait
from datetime import timedelta
from typing import Any, Final

from django.core.management.base import CommandError

from ...conf import PgJobsSettings, get_shards
from ...definitions.registry import registry
from ...maintenance.maintainer import Maintainer
from ...monitoring.alerts.watcher import alerts_on_demand
from ...monitoring.database.schema import first_line, require_usable_schema
from ...store.connections.sessions import RESPONSE_FACTOR
from ...utils.terminal import log_to_stderr
from ...worker.process_changes import tracking_logger_changes
from ...worker.role_checks import check_roles
from ...worker.startup_checks import check_connections, check_schedules
from ..liveness import add_alive_file_option, run_maintenance, start_liveness
from ..preflight import wait_for_schemas
from ..service_command import ServiceCommand
from ..shard_command import add_shard_option, chosen_shards
from ..stop_signals import Exit, handle_stop_signals, run_in_thread

#: Extra time after the statement timeout for the current step to finish.
SLACK: Final = timedelta(seconds=15)


class Command(ServiceCommand):
    help = (
        "Run the maintenance process, which recovers jobs from lost workers, makes due jobs "
        "pending, fires schedules and manages partitions."
    )

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "--once",
            action="store_true",
            help="Run each maintenance task once and exit, for example from cron.",
        )
        add_shard_option(parser)
        add_alive_file_option(parser)

    def serve(self, options: dict[str, Any]) -> Exit | None:
        shards = [get_shards()[alias].settings for alias in chosen_shards(options)]
        with tracking_logger_changes("django_pgjobs"):
            log_to_stderr()
        if not options["once"]:
            start_liveness(options["alive_file"])
            _run_until_stopped(shards)
            return Exit()
        errors = []
        for settings in shards:
            try:
                _run_once(settings)
            except CommandError as error:
                errors.append(f"{settings.database}: {error}" if settings.shards else str(error))
        if errors:
            raise CommandError("\n".join(errors))
        return None


def _run_once(settings: PgJobsSettings) -> None:
    require_usable_schema(settings.database)
    check_roles(settings, is_worker=False, maintains=True)
    check_schedules(settings.database)
    failed = Maintainer.from_settings(settings, registry).run_once()
    if failed:
        errors = [f"{name}: {first_line(error)}" for name, error in failed.items()]
        raise CommandError("Some maintenance tasks failed. " + "; ".join(errors))


def _run_until_stopped(shards: list[PgJobsSettings]) -> None:
    maintainers = [Maintainer.from_settings(settings, registry) for settings in shards]
    # They are all stopped together, so the first one says whether the process is stopping.
    first = maintainers[0]

    def stop() -> None:
        for maintainer in maintainers:
            maintainer.stop()

    def run() -> None:
        with ThreadPoolExecutor(len(shards), "pgjobs-maintenance") as executor:
            pairs = zip(maintainers, shards, strict=True)
            loops = [executor.submit(run_maintenance, *pair) for pair in pairs]
            # If one loop dies, exit, so that the process manager starts a new process.
            wait(loops, return_when=FIRST_COMPLETED)
            stop()
        for loop in loops:
            loop.result()

    handle_stop_signals(lambda _number: stop())
    with alerts_on_demand(shards, maintains=True) as start_alerts:
        reached = wait_for_schemas(
            shards, is_stopped=lambda: first.is_stopping, on_delay=start_alerts
        )
        if not first.is_stopping:
            for settings in reached:
                check_connections(settings)
                check_roles(settings, is_worker=False, maintains=True)
                check_schedules(settings.database)
            start_alerts()
            run_in_thread(
                run,
                is_stopping=lambda: first.is_stopping,
                stop_timeout=shards[0].statement_timeout * RESPONSE_FACTOR + SLACK,
            )
