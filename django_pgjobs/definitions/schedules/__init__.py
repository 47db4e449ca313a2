"""Cron schedules: their declaration and their scheduled times."""

from __future__ import annotations

from .declaration import ScheduleOptions

__all__ = ["ScheduleOptions"]
