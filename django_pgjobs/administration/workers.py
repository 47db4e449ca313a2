"""Keeps this import path working. The code is in ``operations.workers``."""

from __future__ import annotations

from .operations.workers import *  # noqa: F403
