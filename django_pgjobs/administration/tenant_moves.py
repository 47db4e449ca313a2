"""Alias of ``operations.tenant_moves``."""

from __future__ import annotations

from .operations.tenant_moves import *  # noqa: F403
