"""Keeps this import path working. The code is in ``operations.queues``."""

from __future__ import annotations

from .operations.queues import *  # noqa: F403
