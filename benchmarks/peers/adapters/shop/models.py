"""The site's table."""

from __future__ import annotations

from ....models import Order

__all__ = ["Order"]
