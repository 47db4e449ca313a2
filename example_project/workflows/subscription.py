"""A subscription that the customer can cancel at any time."""

from __future__ import annotations

from datetime import timedelta
from functools import partial

from django_pgjobs import JobContext, job

from .services import call_api


@job(unique_by=["customer_id"])
def subscribe(context: JobContext, *, customer_id: int, months: int) -> None:
    """Charge every 30 days, until the term ends or a "cancel" message arrives."""
    for month in range(1, months + 1):
        context.step(f"charge {month}", partial(call_api, "charge", customer_id, month))
        if context.receive(f"month {month}", on="cancel", timeout=timedelta(days=30)).arrived:
            break
    context.step("goodbye", lambda: call_api("say goodbye", customer_id))
