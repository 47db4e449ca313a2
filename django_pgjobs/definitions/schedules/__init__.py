"""Schedules as a job declares them, and the job for a scheduled time."""

from __future__ import annotations

from .declaration import ScheduleOptions

__all__ = ["ScheduleOptions"]
