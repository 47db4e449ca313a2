"""Keeps this import path working. The code is in ``operations.limits``."""

from __future__ import annotations

from .operations.limits import *  # noqa: F403
