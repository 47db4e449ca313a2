"""Celery integration: migration helpers, and a way to send some queues to a Celery broker."""

from __future__ import annotations

from .calls import CeleryJob, with_delay
from .lane import send

__all__ = ["CeleryJob", "send", "with_delay"]
