"""Alias of ``operations.inspections``."""

from __future__ import annotations

from .operations.inspections import *  # noqa: F403
