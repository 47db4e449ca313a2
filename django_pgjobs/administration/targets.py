"""Alias of ``operations.queues``."""

from __future__ import annotations

from .operations.queues import *  # noqa: F403
