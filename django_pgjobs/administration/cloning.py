"""Keeps this import path working. The code is in ``operations.cloning``."""

from __future__ import annotations

from .operations.cloning import *  # noqa: F403
