"""Alias of ``operations.enqueueing``."""

from __future__ import annotations

from .operations.enqueueing import *  # noqa: F403
