"""Alerts: notifications when a problem begins, gets worse and ends, without Prometheus."""

from __future__ import annotations

from .alert import Alert

__all__ = ["Alert"]
