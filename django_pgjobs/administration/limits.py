"""Alias of ``operations.limits``."""

from __future__ import annotations

from .operations.limits import *  # noqa: F403
