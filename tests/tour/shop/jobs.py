from __future__ import annotations

import time

import pgactivity
import pghistory
import pglock
import pgtrigger
import reversion
from asgiref.sync import sync_to_async
from constance import config
from django.conf import settings
from django.core.files.base import ContentFile
from django.db import connection
from django.forms import modelform_factory
from import_export.resources import modelresource_factory

from django_pgjobs import JobContext, Limit, job

from .models import CardPayment, Category, Order, Payment

CategoryForm = modelform_factory(Category, fields="__all__")


def ship(order_id):
    with (
        pglock.advisory(f"order {order_id}"),
        pghistory.context(source="job"),
        reversion.create_revision(),
    ):
        order = Order.objects.get(pk=order_id)
        order.title = config.TITLE
        order.invoice.save("invoice.txt", ContentFile(b"Paid"))
        notify.enqueue()
    assert isinstance(Payment.objects.get(pk=CardPayment.objects.create().pk), CardPayment)
    return modelresource_factory(Order)().export(Order.objects.filter(pk=order_id))["title"][0]


@job
def notify() -> None:
    pass


@job(max_attempts=1, limits=[Limit("carrier", concurrency=2)])
def ship_in_thread(*, order_id: int) -> str:
    return ship(order_id)


@job(max_attempts=1, pool="processes")
def ship_in_process(*, order_id: int) -> str:
    return ship(order_id)


@job(max_attempts=1)
async def ship_async(*, order_id: int) -> str:
    return await sync_to_async(ship)(order_id)


@job(max_attempts=1, atomic=True)
def ship_atomically(*, order_id: int) -> str:
    return ship(order_id)


@job(max_attempts=1)
def ship_in_steps(context: JobContext, *, order_id: int) -> str:
    with pghistory.context(source="job"), pgtrigger.ignore("shop.Order:keep"):
        draft = Order.objects.filter(pk=context.step("draft", lambda: Order.objects.create().pk))
        context.step("delete", lambda: draft.delete()[0], atomic=True)
        context.sleep("pack", 0.1)
        return context.step("ship", lambda: ship(order_id))


SHIPPING = {
    "thread": ship_in_thread,
    "process": ship_in_process,
    "async": ship_async,
    "atomic": ship_atomically,
    "steps": ship_in_steps,
}


@job
def export(context: JobContext) -> None:
    context.progress(1, 2, "halfway")
    while not (settings.FOLDER / "finish").exists():
        time.sleep(0.05)


@job(max_attempts=1, timeout=1)
def hang() -> None:
    with pgactivity.context(source="job"), connection.cursor() as cursor:
        cursor.execute("SELECT pg_sleep(600)")
