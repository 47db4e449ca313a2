"""Operations on workers: drain, resume, and run the jobs of a silent one elsewhere.

An ``actor`` is a user of Django, whose permission is required; None stands for code that runs with
the project's own rights.
"""

from __future__ import annotations

from typing import Any, Final

from django.db import connections, transaction

from ..conf import get_settings
from ..exceptions import OperationError
from ..models import JobWorker
from ..store.administer import expire_leases
from ..store.execute import JobId
from .actors import require
from .all_shards import on_shards_that_know
from .audit import record

MANAGE_WORKER: Final = "django_pgjobs.manage_worker"


@on_shards_that_know
def drain_worker(actor: Any, worker_id: str, *, reason: str = "") -> bool:
    """Drain a worker: it finishes the jobs it has and claims nothing more.

    It learns of it with its next heartbeat, and goes on living: stop it when it has no jobs, or
    resume it. A new process that takes its place claims jobs again.

    Returns:
        False if it was draining before.

    Raises:
        PermissionRequired: the actor may not manage workers.
        OperationError: there is no such worker.
    """
    return _set_draining(actor, worker_id, True, "drain worker", reason)


@on_shards_that_know
def resume_worker(actor: Any, worker_id: str) -> bool:
    """Let a draining worker claim jobs again. Return False if it was not draining.

    Raises:
        PermissionRequired: the actor may not manage workers.
        OperationError: there is no such worker.
    """
    return _set_draining(actor, worker_id, False, "resume worker")


@on_shards_that_know
def run_jobs_of(actor: Any, worker_id: str, *, reason: str = "") -> list[JobId]:
    """End the leases of a silent worker, so that its jobs run again now and not in minutes.

    Maintenance returns them within ``PGJOBS["REAPER_INTERVAL"]``. Nothing that the worker still
    reports about them counts; but if its process lives, its handlers may run on beside the new
    attempts until it learns that it has lost them. So make sure that it is dead.

    Returns:
        The jobs. None of a worker that was heard of within two heartbeats.

    Raises:
        PermissionRequired: the actor may not manage workers.
    """
    require(actor, MANAGE_WORKER)
    settings = get_settings()
    with transaction.atomic(using=settings.database):
        ids = expire_leases(
            connections[settings.database],
            worker_id=worker_id,
            silent_after=settings.silent_after,
            interval=settings.heartbeat_interval,
            lease=settings.lease_duration,
        )
        if ids:
            record(actor, "run jobs of silent worker", worker_id, ids=ids, reason=reason)
    return ids


def _set_draining(
    actor: Any, worker_id: str, is_draining: bool, act: str, reason: str = ""
) -> bool:
    require(actor, MANAGE_WORKER)
    alias = get_settings().database
    with transaction.atomic(using=alias):
        worker = JobWorker.objects.using(alias).filter(pk=worker_id)
        if worker.exclude(is_draining=is_draining).update(is_draining=is_draining):
            record(actor, act, worker_id, reason=reason)
            return True
        if not worker.exists():
            raise OperationError(f"There is no worker {worker_id!r}. Has it ended meanwhile?")
    return False
