"""``manage.py pgjobs_drain``: make workers finish their in-flight jobs and claim no more."""

from __future__ import annotations

from argparse import ArgumentParser
from time import sleep
from typing import Any, Final

from django.core.management.base import CommandError
from django.db import models

from ...conf import get_connection, get_settings
from ...exceptions import OperationError
from ...models import JobWorker
from ...monitoring.database.schema import require_schema
from ...operations.actions.workers import drain_worker, resume_worker
from ...parsing.suggestions import suggest
from ...store.monitoring.lists import WorkerRow, list_workers
from ...utils.terminal import note_progress
from ..arguments import add_reason_option
from ..interaction import shell_user, showing_progress
from ..options import Many
from ..output import as_json
from ..shard_command import ShardCommand

_MAX_WORKERS: Final = 10_000

#: Seconds between polls of the worker list.
_POLL_EVERY: Final = 1.0

_STATE_LABELS: Final = {
    "draining": "is draining",
    "claiming": "is claiming jobs again",
    "ended": "has exited",
}


class Command(ShardCommand):
    help = "Drain workers: they finish their in-flight jobs and claim no more, but don't exit."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "worker", action=Many, nargs="+", help="A host name, host:pid, or a full worker id."
        )
        parser.add_argument("--undo", action="store_true", help="Let them claim jobs again.")
        parser.add_argument("--wait", action="store_true", help="Wait until they are all idle.")
        add_reason_option(parser)

    def divide(self, options: dict[str, Any]) -> dict[str, dict[str, Any]]:
        return self.divide_names_by_shard(options, "worker", self._find)

    def handle(self, *args: Any, **options: Any) -> None:
        if options["undo"] and options["wait"]:
            raise CommandError("--wait can't be combined with --undo.")
        require_schema()
        ids = [worker_id for name in options["worker"] for worker_id in self._find(name)]
        state = "claiming" if options["undo"] else "draining"
        ids_by_state: dict[str, list[str]] = {state: [], "ended": []}
        for worker_id in dict.fromkeys(ids):
            is_applied = _apply(worker_id, options)
            ids_by_state[state if is_applied else "ended"].append(worker_id)
        if not options["json"]:
            self._print(ids_by_state)
        if options["wait"]:
            with showing_progress(self.stderr, "They keep draining. To stop that, use --undo."):
                _wait_for(ids)
        if options["json"]:
            self.stdout.write(as_json(ids_by_state))
        elif options["wait"]:
            self.stdout.write("drained: no jobs are in flight")

    def _find(self, name: str) -> list[str]:
        workers = JobWorker.objects.filter(
            models.Q(pk=name) | models.Q(pk__startswith=f"{name.rstrip(':')}:")
        )
        worker_ids = list(workers.order_by("pk").values_list("pk", flat=True))
        if not worker_ids:
            raise CommandError(f"No worker matches {name!r}. {_suggest_worker(name)}")
        return worker_ids

    def _print(self, ids_by_state: dict[str, list[str]]) -> None:
        for state, ids in ids_by_state.items():
            for worker_id in ids:
                self.stdout.write(f"{worker_id} {_STATE_LABELS[state]}")


def _apply(worker_id: str, options: dict[str, Any]) -> bool:
    """Drain or resume a worker. Return False if it has exited since it was found."""
    action = resume_worker if options["undo"] else drain_worker
    try:
        action(shell_user(), worker_id, reason=options["reason"])
    except OperationError:
        return False
    return True


def _wait_for(ids: list[str]) -> None:
    """Wait until each worker has exited, or has noticed the drain and is idle."""
    first_heartbeats = {worker.worker_id: worker.heartbeat_at for worker in _workers()}
    watched = first_heartbeats.keys() & ids

    def is_busy(worker: WorkerRow) -> bool:
        # A worker learns of the drain at its next heartbeat. Until then it may claim more jobs.
        has_noticed = worker.heartbeat_at != first_heartbeats[worker.worker_id]
        return bool(worker.running) or not has_noticed

    while busy := sum(is_busy(worker) for worker in _workers() if worker.worker_id in watched):
        note_progress("Workers drained", len(watched) - busy, len(watched))
        sleep(_POLL_EVERY)


def _workers() -> list[WorkerRow]:
    return list_workers(
        get_connection(), unresponsive_after=get_settings().unresponsive_after, limit=_MAX_WORKERS
    )


def _suggest_worker(name: str) -> str:
    column = "pk" if ":" in name else "hostname"
    known_names = list(
        JobWorker.objects.order_by(column).values_list(column, flat=True).distinct()
    )
    return suggest(name, known_names) if known_names else "No workers are running."
