"""A job's uid: an identity that, unlike its id, no other job gets after a failover or a restore.

It is derived from the id and the time of the enqueue, which every job has and no action changes.
Where one of them does change, as in a Celery message, the uid is pinned in the job's meta.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Final
from uuid import UUID, uuid5

from ..schema.job_meta import UID, read_meta_entry

#: Other systems have stored uids, so neither this nor the derivation may ever change.
_NAMESPACE: Final = UUID("6f1f3c0e-52b7-4d0a-9c35-8a7e41d2b690")


def derive_uid(job_id: int, created_us: int, meta: str | None = None) -> str:
    """Return the uid of a job. For ``created_us``, see ``epoch_microseconds``."""
    pinned: str | None = read_meta_entry(meta, UID)
    return pinned or str(uuid5(_NAMESPACE, f"{job_id} {created_us}"))


def epoch_microseconds(created_at: datetime) -> int:
    """Return the microseconds since 1970, as a claim does."""
    return (created_at.astimezone(UTC) - datetime(1970, 1, 1, tzinfo=UTC)) // timedelta.resolution
