"""Alias of a documented import path. New code imports from ``django_pgjobs``."""

from __future__ import annotations

from .attempts.progress import JobProgress

__all__ = ["JobProgress"]
