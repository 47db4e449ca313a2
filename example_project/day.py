"""A day of the shop, for the admin to show: orders that come in, and jobs in every state.

Imported after ``django.setup()``.
"""

from __future__ import annotations

import itertools
from datetime import timedelta
from pathlib import Path
from random import Random
from typing import Final

from django.db import connection

from django_pgjobs.models import ActiveJob
from django_pgjobs.operations import pause, set_target

from .mail import FULL
from .shop.carriers import SERVED
from .shop.catalogue import load, read_lines
from .shop.checkout import check_out
from .shop.imports import COLUMNS, start_import
from .shop.jobs import ask_for_review, daily_report, export_orders, track_parcel
from .shop.models import Merchant, Order, Product

DATA: Final = Path(__file__).parent / "data"
ORDERS: Final = DATA / "orders.csv"

#: Customers who are asked for a review as soon as the queue is resumed.
_REVIEWS: Final = 20

#: An import has the catalogue so many times, to be a batch of several jobs.
_REPEATED: Final = 50

#: One in so many customers has a full mailbox.
_FULL_MAILBOXES: Final = 8


class Day:
    """Places an order with each step, and keeps an export under way."""

    def __init__(self) -> None:
        load(ORDERS)
        self._baskets = itertools.cycle(_read_baskets(ORDERS))
        self._number = itertools.count(1)

    def begin(self) -> None:
        """Enqueue jobs that wait for something, and pause the queue of some."""
        with connection.cursor() as cursor:
            # Charts show an hour, which the shop has not been open for.
            cursor.execute((DATA / "last_hour.sql").read_text())
        set_target("reviews", timedelta(seconds=5))
        pause("reviews", reason="The new template is not ready yet.")
        orders = [self._place_order() for _ in range(_REVIEWS)]
        for order in orders:
            review = ask_for_review.using(queue="reviews", tenant=order.merchant_id)
            review.enqueue(order_id=order.pk)
        self._import_products(order.merchant)
        tenant = order.merchant_id
        ask_for_review.using(tenant=tenant, delay=timedelta(days=7)).enqueue(order_id=order.pk)
        track_parcel.using(tenant=tenant).enqueue(order_id=order.pk)
        unwanted = ask_for_review.using(tenant=tenant, delay=timedelta(days=1))
        unwanted.enqueue(order_id=order.pk).cancel(reason="The customer asked for it.")

    def step(self) -> None:
        """Place the next order. If no export is under way, start one."""
        order = self._place_order()
        if not ActiveJob.objects.of_job(export_orders.name).exists():
            export = export_orders.using(tenant=order.merchant_id)
            # Blocked until the export has ended.
            daily_report.using(after=export.enqueue(merchant_id=order.merchant_id)).enqueue()

    def _import_products(self, merchant: Merchant) -> None:
        lines = [f"{item.sku},{item.name},{item.price}" for item in merchant.products.all()]
        start_import(
            merchant, "\n".join([",".join(COLUMNS), *lines * _REPEATED, "KW-NEW,New,free"])
        )

    def _place_order(self) -> Order:
        lines, number = next(self._baskets), next(self._number)
        address = {name: lines[0][name] for name in ("email", "city", "country")}
        address["name"] = lines[0]["customer"]
        if number % _FULL_MAILBOXES == 0:
            address["email"] = f"customer-{number}@{FULL}"
        products = {line["sku"]: int(line["quantity"]) for line in lines}
        basket = {
            product: products[product.sku] for product in Product.objects.filter(sku__in=products)
        }
        return check_out(Merchant.objects.get(slug=lines[0]["merchant"]), address, basket)


def _read_baskets(path: Path) -> list[list[dict[str, str]]]:
    """Return the lines of each order of a CSV, those that no carrier delivers first."""
    grouped = itertools.groupby(read_lines(path), key=lambda line: line["order"])
    baskets = [list(lines) for _, lines in grouped]
    Random(1).shuffle(baskets)
    return sorted(baskets, key=lambda lines: lines[0]["country"] in SERVED)
