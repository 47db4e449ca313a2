"""Alias of ``operations.priorities``."""

from __future__ import annotations

from .operations.priorities import *  # noqa: F403
