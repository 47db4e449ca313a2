"""Keeps this import path working. The code is in ``operations.enqueueing``."""

from __future__ import annotations

from .operations.enqueueing import *  # noqa: F403
