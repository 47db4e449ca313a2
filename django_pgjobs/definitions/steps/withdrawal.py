"""``FULL_REPLACE``: a superseded workflow and its children start no further step."""

from __future__ import annotations

from ...conf import get_settings
from ...store import children
from .records import Records


def is_withdrawn(records: Records) -> bool:
    """Ask before each step. ``replace`` can't lock a running job's row, so no worker is told."""
    return get_settings().full_replace and records.persist(
        lambda: children.is_withdrawn(records.connection, records.job_id)
    )
