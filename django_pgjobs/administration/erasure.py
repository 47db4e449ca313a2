"""Alias of ``operations.erasure``."""

from __future__ import annotations

from .operations.erasure import *  # noqa: F403
