"""The shop's unique jobs, which customers and operators cancel."""

from __future__ import annotations

from django_pgjobs import JobContext, job
from tests.incidents.shop.jobs import do, exists, undo
from tests.incidents.shop.models import Order


@job(unique_by="project_id")
def export_project(context: JobContext, *, project_id: int) -> None:
    for page in range(3):
        if context.is_cancelled:
            return
        do(f"read page {page}")
    do(f"write export {project_id}")


@job(unique_by="order_id")
def charge_order(*, order_id: int) -> None:
    do(f"charge {order_id}")
    Order.objects.filter(pk=order_id).update(status="paid")


def charge_unpaid_orders() -> None:
    for order in Order.objects.exclude(status="paid"):
        charge_order.enqueue(order_id=order.pk)


@job
def delete_partial_file() -> None:
    do("connect to the storage")
    if exists("orders.csv"):
        undo("orders.csv")


@job(unique_by=[], on_failure=delete_partial_file)
def export_orders(context: JobContext, *, is_attentive: bool) -> str | None:
    if not exists("orders.csv"):
        do("orders.csv")
    do("read the orders")
    if is_attentive and context.is_cancelled:
        return None
    return "orders.csv"


@job
def ship_order(*, order_id: int) -> None:
    do(f"ship {order_id}")
    Order.objects.filter(pk=order_id).update(status="shipped")


@job
def report_import() -> None:
    do("report the import")
