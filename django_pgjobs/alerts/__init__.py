"""Alerts: one notification when a problem begins and one when it ends, without Prometheus."""

from __future__ import annotations

from .alert import Alert

__all__ = ["Alert"]
