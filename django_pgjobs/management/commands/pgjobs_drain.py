"""``manage.py pgjobs_drain``: let workers finish what they have, and claim nothing more."""

from __future__ import annotations

from argparse import ArgumentParser
from time import sleep
from typing import Any, Final

from django.core.management.base import CommandError
from django.db import connections, models

from ...administration.workers import drain_worker, resume_worker
from ...conf import get_settings
from ...exceptions import OperationError
from ...models import JobWorker
from ...store.monitoring.lists import WorkerRow, list_workers
from ..answers import add_json_option, as_json
from ..preflight import require_schema
from ..shard_command import ShardCommand

_WORKERS_AT_MOST: Final = 10_000

#: Seconds between two looks at the list of workers.
_LOOK_EVERY: Final = 1.0

_WORDS: Final = {
    "draining": "is draining",
    "claiming": "claims jobs again",
    "ended": "has ended",
}


class Command(ShardCommand):
    """Drain the workers of a host, or one of them."""

    help = "Let workers finish the jobs they have, and claim nothing more."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "worker", nargs="+", help="A host, host:pid, or the whole id of a worker."
        )
        parser.add_argument("--undo", action="store_true", help="Let them claim jobs again.")
        parser.add_argument(
            "--wait", action="store_true", help="Return when none of them has a job any more."
        )
        parser.add_argument("--reason", default="", help="Kept in the audit log.")
        add_json_option(parser)

    def divide(self, options: dict[str, Any]) -> dict[str, dict[str, Any]]:
        return self.divide_names(options, "worker", self._find)

    def handle(self, *args: Any, **options: Any) -> None:
        if options["undo"] and options["wait"]:
            raise CommandError("--wait is for draining: leave out --undo.")
        require_schema(get_settings().database)
        ids = [worker_id for name in options["worker"] for worker_id in self._find(name)]
        state = "claiming" if options["undo"] else "draining"
        done: dict[str, list[str]] = {state: [], "ended": []}
        for worker_id in dict.fromkeys(ids):
            done[state if _act_on(worker_id, options) else "ended"].append(worker_id)
        if not options["json"]:
            self._print(done)
        if options["wait"]:
            _wait_for(ids)
        if options["json"]:
            self.stdout.write(as_json(done))
        elif options["wait"]:
            self.stdout.write("they have no jobs any more")

    def _find(self, name: str) -> list[str]:
        workers = JobWorker.objects.filter(
            models.Q(pk=name) | models.Q(pk__startswith=f"{name.rstrip(':')}:")
        )
        found = list(workers.order_by("pk").values_list("pk", flat=True))
        if not found:
            raise CommandError(f"There is no worker {name!r}: {_known()}")
        return found

    def _print(self, done: dict[str, list[str]]) -> None:
        for state, ids in done.items():
            for worker_id in ids:
                self.stdout.write(f"{worker_id} {_WORDS[state]}")


def _act_on(worker_id: str, options: dict[str, Any]) -> bool:
    """Drain a worker, or let it claim again; return False if it has ended since it was found."""
    try:
        if options["undo"]:
            resume_worker(None, worker_id)
        else:
            drain_worker(None, worker_id, reason=options["reason"])
    except OperationError:
        return False
    return True


def _wait_for(ids: list[str]) -> None:
    """Wait until these workers have ended, or know that they drain and have no jobs."""
    before = {worker.worker_id: worker.heartbeat_at for worker in _workers()}
    while any(
        worker.running or worker.heartbeat_at == before[worker.worker_id]
        for worker in _workers()
        if worker.worker_id in ids and worker.worker_id in before
    ):
        sleep(_LOOK_EVERY)


def _workers() -> list[WorkerRow]:
    settings = get_settings()
    return list_workers(
        connections[settings.database],
        silent_after=settings.silent_after,
        limit=_WORKERS_AT_MOST,
    )


def _known() -> str:
    hosts = JobWorker.objects.order_by("hostname").values_list("hostname", flat=True).distinct()
    return f"there are some on {', '.join(hosts[:10])}." if hosts else "no worker runs."
