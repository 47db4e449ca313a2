"""Operations on workers: drain, resume, and requeue the jobs of an unresponsive worker."""

from __future__ import annotations

from typing import Final

from django.db import transaction

from ...conf import get_connection, get_settings
from ...exceptions import OperationError
from ...models import JobWorker
from ...store.execute import JobId
from ...store.operations.administer import expire_leases
from ..access.actors import Actor, require
from ..access.audit import record
from ..all_shards import on_shards_that_accept
from .reasons import as_reason

MANAGE_WORKER: Final = "django_pgjobs.manage_worker"


@on_shards_that_accept
def drain_worker(actor: Actor, worker_id: str, *, reason: str = "") -> bool:
    """Drain a worker: it finishes its in-flight jobs and claims no more.

    The worker finds out at its next heartbeat, and its process keeps running: stop it once it is
    idle, or resume it. A new process that replaces it claims jobs again.

    Returns:
        False if the worker was already draining.

    Raises:
        PermissionRequired: the actor may not manage workers.
        OperationError: the worker doesn't exist.
    """
    return _set_draining(actor, worker_id, "drain worker", reason, is_draining=True)


@on_shards_that_accept
def resume_worker(actor: Actor, worker_id: str, *, reason: str = "") -> bool:
    """Let a draining worker claim jobs again. Return False if it wasn't draining.

    Raises:
        PermissionRequired: the actor may not manage workers.
        OperationError: the worker doesn't exist.
    """
    return _set_draining(actor, worker_id, "resume worker", reason, is_draining=False)


@on_shards_that_accept
def run_jobs_of(actor: Actor, worker_id: str, *, reason: str = "") -> list[JobId]:
    """Expire the leases of an unresponsive worker, so that its jobs run again without waiting.

    The maintenance process requeues them within ``PGJOBS["REAPER_INTERVAL"]``, and anything that
    the worker reports about them later is ignored. Make sure that the worker is dead first:
    otherwise its handlers may run alongside the new attempts until it notices the lost leases.

    Returns:
        The job ids. Empty if the worker was last seen within two heartbeats.

    Raises:
        PermissionRequired: the actor may not manage workers.
    """
    require(actor, MANAGE_WORKER)
    reason = as_reason(reason)
    settings = get_settings()
    with transaction.atomic(using=settings.database):
        ids = expire_leases(
            get_connection(),
            worker_id=worker_id,
            unresponsive_after=settings.unresponsive_after,
            interval=settings.heartbeat_interval,
            lease=settings.lease_duration,
        )
        if ids:
            record(actor, "run jobs of silent worker", worker_id, ids=ids, reason=reason)
    return ids


def _set_draining(
    actor: Actor, worker_id: str, action: str, reason: str, *, is_draining: bool
) -> bool:
    require(actor, MANAGE_WORKER)
    reason = as_reason(reason)
    alias = get_settings().database
    with transaction.atomic(using=alias):
        worker = JobWorker.objects.using(alias).filter(pk=worker_id)
        if worker.exclude(is_draining=is_draining).update(is_draining=is_draining):
            record(actor, action, worker_id, reason=reason)
            return True
        if not worker.exists():
            raise OperationError(f"Worker {worker_id!r} doesn't exist. It may have exited.")
    return False
