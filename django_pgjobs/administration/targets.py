"""Alias of ``operations.targets``."""

from __future__ import annotations

from .operations.targets import *  # noqa: F403
