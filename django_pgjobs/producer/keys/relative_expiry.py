"""An ``expires`` that is a duration counts from the start time, also after a replace moves that.

The job's row has only the resulting time. So a job with a key keeps the duration in its meta,
which tells replace_jobs that the time is no fixed deadline.
"""

from __future__ import annotations

from datetime import timedelta

from ...arguments.payloads import encode
from ...schema.job_meta import EXPIRES_IN, parse_meta, read_meta_entry


def meta_with_expiry(meta: str | None, expires_in: timedelta | None) -> str | None:
    """Return a job's JSON meta with this duration, or without any."""
    if expires_in is not None:
        return encode(parse_meta(meta) | {EXPIRES_IN: expires_in.total_seconds()})
    if read_meta_entry(meta, EXPIRES_IN) is None:
        return meta
    entries = parse_meta(meta)
    del entries[EXPIRES_IN]
    return encode(entries) if entries else None
