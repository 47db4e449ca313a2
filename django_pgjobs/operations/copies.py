"""Adopt a copy of another environment's database, so that none of the copied work runs.

Jobs are cancelled and schedules paused, not deleted, so an operator who has picked the wrong
database can redrive and resume them.

A database's *mark* is the name of the environment that it belongs to, such as "production". To
*adopt* a copy is to end the work in it, and give it this environment's mark and its own origin.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import datetime
from time import monotonic, sleep
from typing import Final

from django.db import connections, transaction
from django.db.models.functions import Now

from ..conf import get_connection, get_settings
from ..exceptions import OperationError
from ..models import BulkAct, CronSchedule, JobWorker
from ..models.internal import AlertState
from ..models.workers import is_unresponsive
from ..shards import on_shard
from ..store.copies.environment import cancel_copied_jobs, read_environment
from ..store.copies.origin import read_provenance
from ..store.maintenance.restores import advance_sequences
from ..utils.terminal import note_progress
from .access.actors import actor_name
from .access.audit import record
from .access.system_actors import SystemActor
from .access.visibility import require_all_rows
from .actions.selection import BATCH
from .environment import change_mark

_REASON: Final = "Copied from another environment."

#: Seconds between two readings of the heartbeats.
_POLL_EVERY: Final = 0.2


@dataclass(slots=True)
class Adoption:
    """What adopting a copy has changed, on all of its shards."""

    cancelled_jobs: int = 0
    paused_schedules: int = 0
    stopped_bulk_actions: int = 0


def require_copy(aliases: Sequence[str]) -> None:
    """Check that none of these shards appears to be a live site's database.

    Raises:
        OperationError: a shard has this site's mark or a running worker, may hide rows, or is an
            original among copies.
    """
    environment = get_settings().environment
    for alias in aliases:
        require_all_rows(alias)
        if environment and read_environment(connections[alias]) == environment:
            raise OperationError(
                f"Database {alias!r} already belongs to this environment, {environment!r}. "
                "Nothing was changed. If it is a copy, give this site its own "
                "PGJOBS['ENVIRONMENT']. If the original had no mark, and migrate has marked the "
                "copy, run manage.py pgjobs_environment --clear first."
            )
    _refuse_originals_among_copies(aliases)
    for alias in aliases:
        if worker_id := _find_running_worker(alias):
            raise OperationError(
                f"Worker {worker_id} is running on database {alias!r}. Nothing was changed. "
                "Check that DATABASES points to the copy, and stop the copy's workers."
            )


def adopt_copy(actor: SystemActor, aliases: Sequence[str]) -> Adoption:
    """End the copied work on these shards, and mark them as this environment's.

    Raises:
        OperationError: see ``require_copy``.
    """
    require_copy(aliases)
    adoption = Adoption()
    # No shard commits until all are done, so that the command can be repeated after an error.
    with ExitStack() as transactions:
        for alias in aliases:
            transactions.enter_context(transaction.atomic(using=alias))
            with on_shard(alias):
                _adopt_shard(actor, adoption)
    return adoption


def _refuse_originals_among_copies(aliases: Sequence[str]) -> None:
    """Protect a site's other shards when one was moved. Its workers refuse to start then.

    If no shard is known to be a copy, all may be disk snapshots, which look like originals.
    """
    provenances = {alias: read_provenance(connections[alias]) for alias in aliases}
    copied = [alias for alias in aliases if provenances[alias].copy_of]
    originals = [alias for alias in aliases if provenances[alias].is_original]
    if copied and originals:
        raise OperationError(
            f"Database {copied[0]!r} is a copy, but {originals[0]!r} appears to be an original. "
            "Nothing was changed. Name each copy with --shard."
        )


def _find_running_worker(alias: str) -> str | None:
    """Return the id of a worker that is running on this database, if there is one.

    A fresh copy also has the recent heartbeats of the original's workers. So a worker counts as
    running only if it sends a new heartbeat while we wait.
    """
    deadline = monotonic() + get_settings().unresponsive_after.total_seconds()
    first = _read_heartbeats(alias)
    latest = first
    while latest and monotonic() < deadline:
        note_progress("Checking for running workers")
        sleep(_POLL_EVERY)
        latest = _read_heartbeats(alias)
        for worker_id, heartbeat_at in latest.items():
            if heartbeat_at != first.get(worker_id):
                return worker_id
    return None


def _read_heartbeats(alias: str) -> dict[str, datetime]:
    responsive = JobWorker.objects.using(alias).exclude(is_unresponsive())
    return dict(responsive.values_list("worker_id", "heartbeat_at"))


def _adopt_shard(actor: SystemActor, adoption: Adoption) -> None:
    # The copy may lack the values of its sequences, and the audit log needs one.
    advance_sequences(get_connection())
    # Stop schedules and bulk actions first: if maintenance is running, they add new jobs.
    paused = _pause_schedules()
    unfinished = BulkAct.objects.filter(ended_at=None)
    stopped = unfinished.update(ended_at=Now(), stopped={"by": actor_name(actor)})
    cancelled = _cancel_jobs()
    # Otherwise the copy would send the original's alerts, and report its workers as lost.
    AlertState.objects.all().delete()
    JobWorker.objects.all().delete()
    record(actor, "adopt copy", count=cancelled, details={"paused_schedules": paused})
    change_mark(actor, get_settings().environment)
    adoption.cancelled_jobs += cancelled
    adoption.paused_schedules += len(paused)
    adoption.stopped_bulk_actions += stopped


def _pause_schedules() -> list[int]:
    """Pause the schedules that this codebase doesn't declare, and return their ids."""
    # Declared schedules stay active, but must not catch up on the original's missed times.
    CronSchedule.objects.update(active_since=Now(), next_run_at=None, queued_slot_at=None)
    copied = CronSchedule.objects.filter(enabled=True).exclude(owner=get_settings().schedule_owner)
    ids = list(copied.values_list("pk", flat=True))
    copied.update(enabled=False)
    return ids


def _cancel_jobs() -> int:
    connection = get_connection()
    count = 0
    after_id = 0
    while ids := cancel_copied_jobs(connection, after_id=after_id, limit=BATCH, reason=_REASON):
        count += len(ids)
        after_id = max(ids)
        note_progress("Cancelling jobs", count)
    return count
