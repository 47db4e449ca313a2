"""Bulk actions: operations on many jobs, which the maintenance process performs in batches.

``ask`` writes a row to ``bulk_acts`` and an audit log entry. ``work_on`` processes the next batch
and saves its progress in one transaction. After a crash the next process continues from there, and
no job is processed twice.
"""

from __future__ import annotations

from .kinds import KINDS, Kind
from .pace import ALL_AT_ONCE, Pace
from .previews import Preview, count_jobs, default_action, preview
from .requests import ask, stop
from .work import work_on

__all__ = [
    "ALL_AT_ONCE",
    "KINDS",
    "Kind",
    "Pace",
    "Preview",
    "ask",
    "count_jobs",
    "default_action",
    "preview",
    "stop",
    "work_on",
]
