"""Alias of ``operations.probes``."""

from __future__ import annotations

from .operations.probes import *  # noqa: F403
