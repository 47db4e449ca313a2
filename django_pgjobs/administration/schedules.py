"""Alias of ``operations.schedules``."""

from __future__ import annotations

from .operations.schedules import *  # noqa: F403
