"""Alias of ``operations.breakers``."""

from __future__ import annotations

from .operations.breakers import *  # noqa: F403
