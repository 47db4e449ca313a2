"""Keeps this import path working. The code is in ``operations.erasure``."""

from __future__ import annotations

from .operations.erasure import *  # noqa: F403
