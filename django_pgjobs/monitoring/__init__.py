"""Monitoring: health, diagnosis of a job, error groups, metrics and autoscaling. All read-only.

A loop may call these functions for as long as it likes: they reconnect after a database restart.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..utils.lazy_api import forward_to_api

if TYPE_CHECKING:
    from .api import *  # noqa: F403
else:
    __getattr__, __dir__ = forward_to_api(__name__)
