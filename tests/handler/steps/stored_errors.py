"""Read a step's stored error as a replay does."""

from __future__ import annotations

from django_pgjobs.handler.steps.failures import rebuild_with_stand_in


def rebuild(stored):
    error, _ = rebuild_with_stand_in(stored)
    return error
