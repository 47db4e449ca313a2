"""The jobs of the shop. All are idempotent: a second run does no harm."""

from __future__ import annotations

import csv
import io
import logging
from dataclasses import dataclass
from datetime import timedelta
from time import monotonic, sleep
from typing import Final

from django.conf import settings
from django.core.exceptions import ValidationError
from django.core.mail import EmailMessage
from django.db.models import OuterRef, Subquery, Sum
from django.db.models.functions import Coalesce
from django.template.loader import render_to_string
from django.utils import timezone

from django_pgjobs import Breaker, Cancel, ChunkedJob, JobContext, Snooze, job
from django_pgjobs.celery import with_delay

from .carriers import NotDeliverable, book
from .models import Export, Import, Merchant, Order, OrderLine, Product

logger = logging.getLogger(__name__)

#: When the post of one country does not answer, parcels to the others go on.
POST: Final = Breaker("post", by="country", minimum=5, cooldown=timedelta(seconds=10))


@job(queue="email", max_attempts=5, timeout=timedelta(seconds=30))
def send_receipt(context: JobContext, *, order_id: int) -> None:
    """Mail a receipt. When the mail server refuses, the job fails and is retried."""
    order = Order.objects.select_related("customer", "merchant").get(pk=order_id)
    body = render_to_string("shop/receipt.txt", {"order": order})
    EmailMessage(
        subject=f"Your order {order.pk} at {order.merchant.name}",
        body=body,
        to=[order.customer.email],
        reply_to=[order.merchant.email],
        # Two messages with one Message-ID are one message, so that a mail server or a mailbox
        # can drop the copy of a receipt that was sent twice.
        headers={"Message-ID": f"<receipt-{order.pk}@shop.example>", "X-Order": str(order.pk)},
    ).send()


@job(breaker=POST, discard_on=NotDeliverable)
def book_shipment(context: JobContext, *, order_id: int, country: str) -> str:
    """Book a carrier. For an address that no carrier serves, the job ends dead."""
    order = Order.objects.get(pk=order_id)
    order.shipment = book(country, order.city, key=context.id)
    order.save(update_fields=["shipment"])
    return order.shipment


@dataclass
class CountSold:
    """What a count is enqueued with."""

    product_ids: list[int]


@job(chunk=100, schema=CountSold)
async def count_sold(jobs: list[ChunkedJob]) -> None:
    """Recount the sales of products, for many orders at once. A second run changes nothing."""
    products = {pk for job in jobs for pk in job.arguments["product_ids"]}
    lines = OrderLine.objects.filter(product=OuterRef("pk")).values("product")
    sold = Subquery(lines.annotate(sold=Sum("quantity")).values("sold"))
    await Product.objects.filter(pk__in=products).aupdate(sold=Coalesce(sold, 0))


@job(queue="email", max_attempts=5)
def ask_for_review(*, order_id: int) -> None:
    """Mail a customer to ask for a review."""
    order = Order.objects.select_related("customer", "merchant").get(pk=order_id)
    EmailMessage(
        subject=f"How did you like {order.merchant.name}?",
        body=f"Dear {order.customer.name},\n\nwhat do you think of your order {order.pk}?\n",
        to=[order.customer.email],
        headers={"Message-ID": f"<review-{order.pk}@shop.example>"},
    ).send()


@with_delay
@job
def track_parcel(*, order_id: int) -> None:
    """Ask the carrier where a parcel is, every quarter of an hour until it has arrived."""
    order = Order.objects.get(pk=order_id)
    if timezone.now() < order.placed_at + timedelta(days=2):
        raise Snooze(timedelta(minutes=15))


@job(cron="0 6 * * *", timezone="Europe/Berlin")
def daily_report() -> dict[str, int]:
    """Mail the numbers of the day, every morning."""
    midnight = timezone.now().replace(hour=0, minute=0, second=0, microsecond=0)
    orders = Order.objects.filter(placed_at__gte=midnight)
    counts = {m.name: orders.filter(merchant=m).count() for m in Merchant.objects.all()}
    EmailMessage(
        subject=f"Orders of {midnight:%d %B %Y}",
        body="\n".join(f"{count:5} {name}" for name, count in counts.items()),
        to=["reports@shop.example"],
    ).send()
    return counts


@job(keep_logs="all")
def import_products(*, merchant_id: int, lines: list[dict[str, str]]) -> list[str]:
    """Write some lines of an import; log and return what is wrong with the others."""
    products, errors = {}, []
    for line in lines:
        product = Product(merchant_id=merchant_id, **line)
        try:
            # Checking the merchant would be a query for each line.
            product.clean_fields(exclude=["merchant"])
            products[product.sku] = product
        except ValidationError as error:
            errors.append(f"{product.sku}: {' '.join(error.messages)}")
            logger.warning("left out: %s", line)
    Product.objects.bulk_create(
        products.values(),
        update_conflicts=True,
        unique_fields=["sku"],
        update_fields=["name", "price"],
    )
    return errors


@job(queue="email", max_attempts=5)
def mail_summary(context: JobContext, *, import_id: int) -> None:
    """Mail how an import has ended, when all of its parts have."""
    done = Import.objects.select_related("merchant").get(pk=import_id)
    errors = [
        error
        for part in context.parents
        for error in ([part.error] if part.result is None else part.result)
    ]
    EmailMessage(
        subject=f"{done} has ended with {len(errors)} errors",
        body="\n".join(errors),
        to=[done.merchant.email],
        headers={"Message-ID": f"<import-{done.pk}@shop.example>"},
    ).send()


@job(queue="exports")
def export_orders(context: JobContext, *, merchant_id: int) -> int:
    """Write all orders of a merchant as CSV, and return how many lines there are."""
    lines = OrderLine.objects.filter(order__merchant_id=merchant_id).order_by("pk")
    content = io.StringIO()
    writer = csv.writer(content)
    for line in lines.select_related("order", "product"):
        writer.writerow([line.order_id, line.product.sku, line.quantity, line.unit_price])
    _take_time(context)
    Export.objects.update_or_create(
        job_id=context.id, defaults={"merchant_id": merchant_id, "content": content.getvalue()}
    )
    return len(lines)


def _take_time(context: JobContext) -> None:
    began, length = monotonic(), settings.SHOP_EXPORT_DURATION.total_seconds()
    while (passed := monotonic() - began) < length:
        context.progress(int(100 * passed / length), 100, "written")
        if context.is_cancelled:
            raise Cancel("The export was called off.")
        if context.is_stopping:
            # Another worker begins anew.
            raise Snooze(timedelta(0))
        sleep(0.1)
