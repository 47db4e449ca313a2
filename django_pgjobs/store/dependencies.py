"""Alias of a documented import path. New code imports from ``django_pgjobs``."""

from __future__ import annotations

from .gates.dependencies import BatchProgress, EndedParent

__all__ = ["BatchProgress", "EndedParent"]
