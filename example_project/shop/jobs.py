"""The shop's jobs. All are idempotent: running one twice does no harm."""

from __future__ import annotations

import csv
import io
from codecs import iterdecode
from dataclasses import dataclass
from datetime import timedelta
from http import HTTPStatus
from time import monotonic, sleep
from typing import Final
from urllib.error import HTTPError
from urllib.request import urlopen

from django.conf import settings
from django.core.exceptions import ValidationError
from django.core.mail import EmailMessage
from django.db.models import F, OuterRef, Subquery, Sum
from django.db.models.functions import Coalesce
from django.template.loader import render_to_string
from django.utils import timezone

from django_pgjobs import (
    Breaker,
    Cancel,
    ChunkedJob,
    JobContext,
    Limit,
    LimitExhausted,
    Snooze,
    job,
)
from django_pgjobs.commands import schedule_command

from .carriers import NotDeliverable, book
from .models import (
    Customer,
    Export,
    Import,
    ImportPart,
    Merchant,
    Order,
    OrderLine,
    Product,
    Refund,
)
from .uploads import clean_row

#: One circuit breaker per country, so one carrier's outage doesn't delay the other shipments.
CARRIER: Final = Breaker("carrier", by="country", minimum=5, cooldown=timedelta(seconds=10))

LLM: Final = Limit("llm", per_minute=10_000, cost="tokens")

schedule_command("clearsessions", cron="0 3 * * *")


class DirectMessage(EmailMessage):
    """An email that isn't queued, so that the status of the job that sends it shows its fate."""

    bypass_queue = True


@job(queue="email", timeout=timedelta(seconds=30))
def send_receipt(context: JobContext, *, order_id: int) -> None:
    """Email a receipt. If the mail server rejects it, the job fails and is retried."""
    order = Order.objects.select_related("customer", "merchant").get(pk=order_id)
    body = render_to_string("shop/receipt.txt", {"order": order})
    DirectMessage(
        subject=f"Your order {order.pk} at {order.merchant.name}",
        body=body,
        to=[order.customer.email],
        reply_to=[order.merchant.email],
        # With a fixed Message-ID, a mail server or mail client can drop the duplicate if the job
        # runs twice.
        headers={"Message-ID": f"<receipt-{order.pk}@shop.example>", "X-Order": str(order.pk)},
    ).send()


@job(breaker=CARRIER, discard_on=NotDeliverable)
def book_shipment(context: JobContext, *, order_id: int, country: str) -> str:
    """Book a shipment. If no carrier serves the address, the job is marked dead, not retried."""
    order = Order.objects.get(pk=order_id)
    order.shipment = book(country, order.city, key=context.uid)
    order.save(update_fields=["shipment"])
    return order.shipment


@dataclass
class CountSold:
    """The arguments of ``count_sold``."""

    product_ids: list[int]


@job(chunk=100, schema=CountSold)
async def count_sold(jobs: list[ChunkedJob]) -> None:
    """Recount product sales for many orders at once. Running it twice changes nothing."""
    products = {pk for job in jobs for pk in job.arguments["product_ids"]}
    lines = OrderLine.objects.filter(product=OuterRef("pk")).values("product")
    sold = Subquery(lines.annotate(sold=Sum("quantity")).values("sold"))
    await Product.objects.filter(pk__in=products).aupdate(sold=Coalesce(sold, 0))


@job(queue="email")
def ask_for_review(*, order_id: int) -> None:
    """Email a customer to ask for a review."""
    order = Order.objects.select_related("customer", "merchant").get(pk=order_id)
    EmailMessage(
        subject=f"How did you like {order.merchant.name}?",
        body=f"Dear {order.customer.name},\n\nWhat did you think of your order {order.pk}?\n",
        to=[order.customer.email],
        headers={"Message-ID": f"<review-{order.pk}@shop.example>"},
    ).send()


@job
def refund_order(context: JobContext, *, order_id: int, url: str) -> None:
    """Ask the merchant to approve a refund, wait up to three days, and pay it as store credit."""
    if not context.step("ask merchant", lambda: _ask_merchant(order_id, url)):
        return
    decision = context.receive("decision", timeout=timedelta(days=3))
    if not decision.arrived:
        status = Refund.Status.EXPIRED
    elif decision.value == Refund.Decision.APPROVED:
        status = Refund.Status.PAID
    elif decision.value == Refund.Decision.REJECTED:
        status = Refund.Status.REJECTED
    else:
        raise Cancel(
            'The decision must be "yes" or "no". Retry from that step, and send it again.'
        )
    if context.step("settle", lambda: _settle(order_id, status), atomic=True):
        context.step("tell customer", lambda: _tell_customer(order_id))


def _ask_merchant(order_id: int, url: str) -> bool:
    """Ask for a decision, and return whether the refund needs one."""
    refund = Refund.objects.get(pk=order_id)
    if refund.status != Refund.Status.REQUESTED:
        return False
    body = f"Approve or reject it at {url}"
    EmailMessage(f"{refund} needs a decision", body, to=[refund.order.merchant.email]).send()
    return True


def _settle(order_id: int, status: Refund.Status) -> bool:
    """Settle a refund, or return False if it is already settled."""
    # An atomic step runs once per job, but an operator can clone the job or retry it from a step.
    # So the refund's own row decides whether to pay.
    if not Refund.objects.filter(pk=order_id, status=Refund.Status.REQUESTED).update(
        status=status
    ):
        return False
    if status == Refund.Status.PAID:
        order = Order.objects.get(pk=order_id)
        Customer.objects.filter(pk=order.customer_id).update(credit=F("credit") + order.total)
    return True


def _tell_customer(order_id: int) -> None:
    refund = Refund.objects.get(pk=order_id)
    EmailMessage(f"{refund}: {refund.status}", to=[refund.order.customer.email]).send()


@job(cron="0 6 * * *", timezone="Europe/Berlin")
def daily_report() -> dict[str, int]:
    """Email the order counts of the last 24 hours every morning."""
    orders = Order.objects.filter(placed_at__gte=timezone.now() - timedelta(days=1))
    counts = {m.name: orders.filter(merchant=m).count() for m in Merchant.objects.all()}
    EmailMessage(
        subject="Orders in the last 24 hours",
        body="\n".join(f"{count:5} {name}" for name, count in counts.items()),
        to=["reports@shop.example"],
    ).send()
    return counts


@job(atomic=True)
def import_products(*, part_id: int) -> None:
    """Save the valid rows of one part of an import, and the errors in the others, together."""
    part = ImportPart.objects.select_related("source").get(pk=part_id)
    products = []
    part.errors = []
    for row in part.rows:
        try:
            products.append(Product(merchant_id=part.source.merchant_id, **clean_row(row)))
        except ValidationError as error:
            # A retry wouldn't fix the row, so the job goes on.
            part.errors += error.messages
    Product.objects.bulk_create(
        products,
        update_conflicts=True,
        unique_fields=["merchant", "sku"],
        update_fields=["name", "price"],
    )
    part.imported = len(products)
    part.save(update_fields=["imported", "errors"])
    # The lock orders this against mail_summary: either that sees this part, or it runs again.
    source = Import.objects.select_for_update(no_key=True).get(pk=part.source_id)
    if source.is_reported:
        # An operator has retried this job. The delay lets one email cover the other retries too.
        source.is_reported = False
        source.save(update_fields=["is_reported"])
        correction = mail_summary.using(tenant=source.merchant_id, delay=timedelta(minutes=1))
        correction.enqueue(import_id=source.pk)


@job(queue="email")
def mail_summary(*, import_id: int) -> None:
    """Email a summary of an import after all of its jobs have finished or been cancelled."""
    Import.objects.filter(pk=import_id).update(is_reported=True)
    done = Import.objects.select_related("merchant").get(pk=import_id)
    # A correction needs another Message-ID, or a mail client would drop it as a duplicate.
    version = done.parts.exclude(imported=None).count()
    EmailMessage(
        subject=f"{done}: {done.summary()}",
        body="\n".join(done.problems()),
        to=[done.merchant.email],
        headers={"Message-ID": f"<import-{done.pk}-{version}@shop.example>"},
    ).send()


@job(limits=[LLM], timeout=timedelta(minutes=5), unique_by="prompt")
def write_newsletter(context: JobContext, *, prompt: str, tokens: int) -> None:
    """Stream a draft from the LLM to the page. After a 429, all newsletters wait."""
    try:
        with urlopen(settings.SHOP_LLM_URL, prompt.encode(), timeout=120) as response:  # noqa: S310
            for text in iterdecode(iter(response.read1, b""), "utf-8"):
                if context.is_cancelled:
                    break
                context.write(text)
    except HTTPError as error:
        if error.code == HTTPStatus.TOO_MANY_REQUESTS:
            raise LimitExhausted(LLM, error.headers.get("Retry-After")) from error
        raise


@job(queue="exports")
def export_orders(context: JobContext, *, merchant_id: int) -> int:
    """Export a merchant's orders as CSV, and return the ID of the ``Export``."""
    _simulate_slow_query(context)
    lines = OrderLine.objects.filter(order__merchant_id=merchant_id).order_by("pk")
    total = lines.count()
    text = io.StringIO()
    writer = csv.writer(text)
    writer.writerow(["order", "sku", "quantity", "price"])
    for done, line in enumerate(lines.select_related("product").iterator(), start=1):
        _stop_if_asked(context)
        writer.writerow(
            [line.order_id, _as_text(line.product.sku), line.quantity, line.unit_price]
        )
        context.progress(done, total, "lines")
    export, _ = Export.objects.update_or_create(
        job_id=context.id, defaults={"merchant_id": merchant_id, "content": text.getvalue()}
    )
    return export.pk


def _as_text(cell: str) -> str:
    """Keep a spreadsheet from running a cell as a formula."""
    return f"'{cell}" if cell.startswith(("=", "+", "-", "@")) else cell


def _stop_if_asked(context: JobContext) -> None:
    if context.is_cancelled:
        raise Cancel("The export was cancelled.")
    if context.is_stopping:
        # This worker is shutting down. Another worker will restart the export.
        raise Snooze(timedelta(0))


def _simulate_slow_query(context: JobContext) -> None:
    started = monotonic()
    length = settings.SHOP_EXPORT_DURATION.total_seconds()
    while (passed := monotonic() - started) < length:
        _stop_if_asked(context)
        context.progress(int(100 * passed / length), 100, "read")
        sleep(0.1)
