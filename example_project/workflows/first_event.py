"""Waiting for the first of several events, until a deadline."""

from __future__ import annotations

from datetime import datetime

from django_pgjobs import JobContext, job

from .services import call_api


@job
def make_offer(context: JobContext, *, offer_id: int, valid_until: datetime) -> None:
    """Close an offer when it is signed, declined or withdrawn, or when it expires."""
    context.step("send", lambda: call_api("send offer", offer_id))
    event = context.receive("reply", on=["signed", "declined", "withdrawn"], timeout=valid_until)
    outcome = event.name if event.arrived else "expired"
    context.step("close", lambda: call_api("close offer", offer_id, outcome))
