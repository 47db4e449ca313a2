"""Alias of ``operations.workers``."""

from __future__ import annotations

from .operations.workers import *  # noqa: F403
