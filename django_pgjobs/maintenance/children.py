"""Cancel the children that workflows have committed after ``cancel(children=True)``.

A *child* is a job that a workflow has enqueued. It is *late* if its transaction committed after
the cancellation, which therefore missed it. Admission keeps a late child from starting. This
service cancels those that no worker is about to claim.

A *sweep* is one search for late children. It only runs when a stored reminder is due. A *forward*
is a cancellation request that has yet to be copied to the other shards.
"""

from __future__ import annotations

import logging
from contextlib import closing
from dataclasses import dataclass
from datetime import timedelta
from itertools import chain, islice
from typing import Final

import psycopg

from ..conf import get_settings, get_shards
from ..producer.gates.unblocking import cancel_late_children
from ..states import JobStatus
from ..store.connections.sessions import Session, SessionOptions
from ..store.execute import Executor, JobId, open_transaction
from ..store.steps.children import (
    check_children,
    delete_forwards,
    deliver_forwards,
    list_children,
    list_forwards,
    schedule_sweeps,
    take_sweeps,
)
from .service import Report

logger = logging.getLogger("django_pgjobs.maintenance")

#: How many children one statement checks.
_CHECKS_AT_ONCE: Final = 5_000

_FORWARD_AGAIN_AFTER: Final = timedelta(seconds=30)


@dataclass(frozen=True, slots=True, kw_only=True)
class ChildSweeper:
    """Cancels late children. It sleeps unless a sweep is due."""

    interval: timedelta = timedelta(seconds=10)
    name: str = "children"

    def run_once(self, connection: Executor, *, batch_size: int) -> Report:
        """Cancel one batch."""
        ended = sweep_children(connection, limit=batch_size)
        if get_settings().shards:
            _forward_requests(connection, batch_size)
        return Report(touched=ended, is_full=len(ended) >= batch_size)


def sweep_children(connection: Executor, *, limit: int) -> list[JobId]:
    """Cancel up to ``limit`` late children, if a sweep is due, and return their ids."""
    with open_transaction(connection):
        if not take_sweeps(connection, limit=limit):
            return []
        if get_settings().shards and list_forwards(connection, limit=1):
            # Schedule another sweep, in case a shard is down, or this process dies before it has
            # forwarded the requests.
            schedule_sweeps(connection, delay=_FORWARD_AGAIN_AFTER)
        if not (late := _find_late(connection, limit)):
            return []
        # Sweep again later, because some children may be locked, or may not fit in this batch.
        schedule_sweeps(connection)
    cancelled = cancel_late_children(connection, late)
    if running := [job.id for job in cancelled if job.status == JobStatus.RUNNING]:
        schedule_sweeps(connection, running)
    return [job.id for job in cancelled]


def _forward_requests(connection: Executor, limit: int) -> None:
    """Copy the requests that ``replace`` has stored on this shard to the others."""
    if not (forwards := list_forwards(connection, limit=limit)):
        return
    settings = get_settings()
    is_complete = True
    options = SessionOptions.from_settings(settings)
    for alias in get_shards().keys() - {settings.database}:
        try:
            # Unlike Django's connection, a session has timeouts.
            with closing(Session(alias, "pgjobs maintenance", options)) as session:
                deliver_forwards(session.connection, forwards)
        except psycopg.Error as error:
            is_complete = False
            message = "Cannot cancel children on shard %s, will retry: %s"
            logger.warning(message, alias, type(error).__name__)
    if is_complete:
        delete_forwards(connection, forwards)


def _find_late(connection: Executor, limit: int) -> list[JobId]:
    """Return up to ``limit`` children that must be cancelled with their workflows."""
    ids = list_children(connection, None)
    parts = (ids[start : start + _CHECKS_AT_ONCE] for start in range(0, len(ids), _CHECKS_AT_ONCE))
    late = chain.from_iterable(check_children(connection, part) for part in parts)
    return list(islice(late, limit))
