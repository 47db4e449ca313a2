"""Keeps this import path working. The code is in ``operations.inspections``."""

from __future__ import annotations

from .operations.inspections import *  # noqa: F403
