"""Keeps this import path working. The code is in ``operations.breakers``."""

from __future__ import annotations

from .operations.breakers import *  # noqa: F403
