"""Alias of ``schedule_policies``."""

from __future__ import annotations

from .schedule_policies import ON_TIME, CatchUp, Overlap

__all__ = ["ON_TIME", "CatchUp", "Overlap"]
