"""``FULL_REPLACE``: a superseded workflow and its children start no further step."""

from __future__ import annotations

from typing import Final

from django.db import connections

from ...conf import get_settings, get_shards
from ...shards import noting_outage
from ...store import children
from .records import Records

_FORWARDS_AT_MOST: Final = 1_000


def is_withdrawn(records: Records) -> bool:
    """Ask before each step. ``replace`` can't lock a running job's row, so no worker is told."""
    if not get_settings().full_replace:
        return False
    if get_settings().shards:
        _forward_requests(records)
    return records.persist(lambda: children.is_withdrawn(records.connection, records.job_id))


def _forward_requests(records: Records) -> None:
    """Don't wait for maintenance, or the step could adopt a child of the superseded workflow."""
    forwards = records.persist(
        lambda: children.list_forwards(
            records.connection, successor_id=records.job_id, limit=_FORWARDS_AT_MOST
        )
    )
    for alias in get_shards().keys() - {records.connection.alias} if forwards else ():
        with noting_outage(alias, {}):
            children.deliver_forwards(connections[alias], forwards)
