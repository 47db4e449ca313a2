"""The shop's programs. Don't make them more careful: the plays are about ordinary code."""

from __future__ import annotations

import time

import requests
from django.conf import settings
from django.core.mail import send_mail, send_mass_mail

from django_pgjobs import JobContext, Limit, job
from tests.incidents.shop.models import Bill, Invoice, Order

DAILY_BUDGET = Limit("geocoder", per_day=50, cost="addresses")


class ApiError(Exception):
    pass


def call_api(effect: str, method: str = "POST") -> bytes:
    response = requests.request(method, f"{settings.PROVIDER_URL}/effects/{effect}", timeout=600)
    if not response.ok:
        raise ApiError(f"The provider answered {response.status_code}.")
    return response.content


def do(effect: str) -> None:
    call_api(effect)


def undo(effect: str) -> None:
    call_api(effect, "DELETE")


def exists(effect: str) -> bool:
    return call_api(effect, "GET") != b"0"


def send_newsletter(readers: int, sender: str = "news@example.com") -> None:
    send_mass_mail([("News", "Text", sender, [f"reader{n}@example.com"]) for n in range(readers)])


def reset_password() -> None:
    send_mail("Your password", "A link", "shop@example.com", ["visitor@example.com"])


@job
def send_invoices() -> None:
    """The play schedules this."""
    for invoice in Invoice.objects.filter(is_sent=False).order_by("pk"):
        do(f"invoice {invoice.pk}")
        invoice.is_sent = True
        invoice.save()


# Its replay takes another path, which is retried for hours with the default attempts.
@job(max_attempts=3)
def bill_customers(context: JobContext) -> None:
    for bill in Bill.objects.filter(is_invoiced=False).order_by("pk"):

        def invoice(bill: Bill = bill) -> None:
            do(f"number {bill.pk}")
            bill.is_invoiced = True
            bill.save()

        context.step(f"invoice {bill.pk}", invoice, atomic=True)
        context.step(f"charge {bill.pk}", lambda bill=bill: do(f"charge {bill.pk}"))


@job
def check_out(context: JobContext, *, order_id: int) -> None:
    order = Order.objects.get(pk=order_id)
    if order.status != "new":
        return

    def reserve() -> None:
        do(f"reserve {order_id}")
        order.status = "reserved"
        order.save()

    context.step("reserve", reserve, atomic=True)
    context.step("charge", lambda: do(f"charge {order_id}"))
    context.step("ship", lambda: do(f"ship {order_id}"))


@job
def book_trip(context: JobContext) -> None:
    """The saga of the guide."""
    context.step("hotel", lambda: do("hotel"))
    try:
        context.step("flight", lambda: do("flight"), max_attempts=3)
    except ApiError:
        context.step("undo hotel", lambda: undo("hotel"))
        raise


@job
def archive(context: JobContext, *, files: int) -> None:
    """Its loop is that of the cancellation guide."""

    def copy() -> None:
        for number in range(files):
            if context.is_cancelled:
                return
            if not exists(f"copy {number}"):
                do(f"copy {number}")

    context.step("copy", copy)
    context.step("delete originals", lambda: do("delete originals"))


@job
def export_orders() -> None:
    do("start export")
    while not exists("report"):
        time.sleep(0.5)
    do("upload export")


@job
def fetch_rates() -> None:
    do("fetch rates")


@job
def release_order() -> None:
    undo("payment")


@job(max_attempts=1)
def charge_without_hook() -> None:
    do("payment")


@job(max_attempts=1, on_failure=release_order)
def charge_once() -> None:
    do("payment")


@job(breaker="crm")
def import_contact(*, customer: str, number: int) -> None:
    do(f"import {customer} {number}")


@job(limits=[DAILY_BUDGET])
def geocode(*, name: str, addresses: int = 1) -> None:
    do(f"geocode {name}")


@job(limits=[DAILY_BUDGET], breaker="warehouse")
def geocode_warehouse(*, addresses: int) -> None:
    do("geocode warehouse")


@job
def import_file(context: JobContext, *, path: str) -> None:
    do(f"read {path}")
    for number in range(20):
        import_part.using(batch=context.batch).enqueue(number=number)


@job
def import_part(*, number: int) -> None:
    do(f"part {number}")
