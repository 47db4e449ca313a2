"""Alias of a documented import path. New code imports from ``django_pgjobs.monitoring``."""

from __future__ import annotations

from .monitoring.errors import ErrorGroup

__all__ = ["ErrorGroup"]
