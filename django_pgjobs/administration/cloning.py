"""Alias of ``operations.cloning``."""

from __future__ import annotations

from .operations.cloning import *  # noqa: F403
