"""Keeps this import path working. The code is in ``operations.mutes``."""

from __future__ import annotations

from .operations.mutes import *  # noqa: F403
