"""Keeps this import path working. The code is in ``operations.rescheduling``."""

from __future__ import annotations

from .operations.rescheduling import *  # noqa: F403
