"""Keeps this import path working. The code is in ``operations.tenant_moves``."""

from __future__ import annotations

from .operations.tenant_moves import *  # noqa: F403
