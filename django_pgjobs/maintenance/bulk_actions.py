"""Work through the bulk acts of operators, in batches and at their pace."""

from __future__ import annotations

import logging
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

import psycopg
from django.db import DatabaseError, InternalError, OperationalError, connections

from ..administration.bulk import work_on
from ..conf import get_settings
from ..store.administer import list_bulk_actions
from .service import Report

logger = logging.getLogger("django_pgjobs.maintenance")


@dataclass(frozen=True, slots=True, kw_only=True)
class BulkActor:
    """Does the next batch of every bulk act.

    The acts are those of ``administration``, which use Django's connection. It is opened only
    while there are any.
    """

    interval: timedelta = timedelta(seconds=1)
    name: str = "bulk acts"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Do one batch of each."""
        acts = list_bulk_actions(connection)
        if not acts:
            return Report()
        try:
            dealt_with = {act_id: _work_on(act_id) for act_id in acts}
        except DatabaseError as error:
            # As the errors of the other services.
            raise error.__cause__ or error from None
        finally:
            connections[get_settings().database].close_if_unusable_or_obsolete()
        touched = [act_id for act_id, jobs in dealt_with.items() if jobs]
        return Report(touched=touched, is_full=bool(touched))


def _work_on(act_id: int) -> int:
    """Do a batch. An act that fails by itself, and not by the server, holds up no other."""
    try:
        return work_on(act_id)
    except (OperationalError, InternalError):
        raise
    except Exception:
        logger.exception("The bulk act %s failed, will retry until it is stopped", act_id)
        return 0
