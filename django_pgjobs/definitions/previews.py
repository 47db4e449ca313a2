"""Alias of a documented import path. New code imports from ``django_pgjobs``."""

from __future__ import annotations

from .schedules.previews import UpcomingSlot, preview

__all__ = ["UpcomingSlot", "preview"]
