"""Alias of ``operations.moves``."""

from __future__ import annotations

from .operations.moves import *  # noqa: F403
