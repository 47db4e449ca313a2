"""A webhook that reaches its workflow by order number."""

from __future__ import annotations

from datetime import timedelta

from django_pgjobs import JobContext, job

from .services import call_api


@job(unique_by=["order_id"])
def fulfill_order(context: JobContext, *, order_id: int) -> None:
    """Ship an order once it is paid."""
    context.step("invoice", lambda: call_api("request payment", order_id))
    payment = context.receive("paid", timeout=timedelta(days=14))
    if payment.arrived:
        context.step("ship", lambda: call_api("ship", order_id, payment.value))
    else:
        context.step("release", lambda: call_api("release stock", order_id))


def handle_payment(order_id: int, payment_id: str) -> bool:
    """Pass on a verified webhook. Return False for a duplicate, late or unknown payment."""
    workflow = fulfill_order.find_including_dead(order_id=order_id)
    return workflow is not None and workflow.send("paid", payment_id, even_if_dead=True)
