"""Transactional outbox: events for other systems, written in the caller's transaction."""

from __future__ import annotations

from .events import Event
from .publishing import new_event, publish
from .targets import AsyncTarget, Target

__all__ = ["AsyncTarget", "Event", "Target", "new_event", "publish"]
