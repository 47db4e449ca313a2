"""Celery: its calls and periodic tasks for those who come, and its broker as the way out."""

from __future__ import annotations

from .calls import CeleryJob, with_delay
from .lane import send

__all__ = ["CeleryJob", "send", "with_delay"]
