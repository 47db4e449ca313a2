"""Alias of ``operations.mutes``."""

from __future__ import annotations

from .operations.mutes import *  # noqa: F403
