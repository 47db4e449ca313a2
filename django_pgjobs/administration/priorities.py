"""Keeps this import path working. The code is in ``operations.priorities``."""

from __future__ import annotations

from .operations.priorities import *  # noqa: F403
