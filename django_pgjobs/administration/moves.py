"""Keeps this import path working. The code is in ``operations.moves``."""

from __future__ import annotations

from .operations.moves import *  # noqa: F403
