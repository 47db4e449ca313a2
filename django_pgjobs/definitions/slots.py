"""Alias of a documented import path. New code imports from ``django_pgjobs``."""

from __future__ import annotations

from .schedules.slots import ScheduledSlot

__all__ = ["ScheduledSlot"]
