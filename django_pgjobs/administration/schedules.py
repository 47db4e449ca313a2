"""Keeps this import path working. The code is in ``operations.schedules``."""

from __future__ import annotations

from .operations.schedules import *  # noqa: F403
