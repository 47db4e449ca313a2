"""Run operators' bulk actions in the background, in batches and at the requested rate."""

from __future__ import annotations

import logging
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

import psycopg
from django.db import Error, connections

from ..conf import get_settings
from ..operations.bulk import work_on
from ..store.connections.outages import is_unavailable
from ..store.operations.administer import list_bulk_actions
from .service import Report

logger = logging.getLogger("django_pgjobs.maintenance")


@dataclass(frozen=True, slots=True, kw_only=True)
class BulkActionRunner:
    """Processes the next batch of every unfinished bulk action.

    The actions are implemented in ``operations`` and use Django's connection, which is only
    opened when there is an action to process.
    """

    interval: timedelta = timedelta(seconds=1)
    name: str = "bulk actions"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Process one batch of each action."""
        action_ids = list_bulk_actions(connection)
        if not action_ids:
            return Report()
        wrapper = connections[get_settings().database]
        try:
            touched = [action_id for action_id in action_ids if _work_on(action_id)]
        except Error as error:
            # After a failover, the session may be read-only and still pass Django's check. Close
            # the session itself, or a connection pool would hand it out again.
            if wrapper.connection is not None:
                wrapper.connection.close()
            wrapper.close()
            # Raise the underlying psycopg error, as the other services do.
            raise error.__cause__ or error from None
        finally:
            wrapper.close_if_unusable_or_obsolete()
        return Report(touched=touched, is_full=bool(touched))


def _work_on(action_id: int) -> int:
    """Process a batch. Only outages propagate, so a broken action cannot block others."""
    try:
        return work_on(action_id)
    except Exception as error:
        if is_unavailable(error):
            raise
        logger.exception("Bulk action %s failed, will retry until it is stopped", action_id)
        return 0
