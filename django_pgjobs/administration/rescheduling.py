"""Alias of ``operations.rescheduling``."""

from __future__ import annotations

from .operations.rescheduling import *  # noqa: F403
