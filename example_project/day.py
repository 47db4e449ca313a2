"""Simulated traffic for ``make serve``: a stream of orders, and jobs in every state.

Import this module after ``django.setup()``.
"""

from __future__ import annotations

import itertools
from datetime import timedelta
from pathlib import Path
from random import Random
from typing import Final
from uuid import uuid4

from django.conf import settings
from django.db import connection

from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.operations import pause, set_target

from .mail import FULL
from .shop.carriers import SERVED
from .shop.catalog import load, make_price_list, read_lines
from .shop.checkout import check_out
from .shop.imports import start_import
from .shop.jobs import ask_for_review, count_sold, daily_report, export_orders
from .shop.models import Merchant, Order
from .shop.uploads import read_products

DATA: Final = Path(__file__).parent / "data"
ORDERS: Final = DATA / "orders.csv"

#: How many review requests wait in the paused queue.
_REVIEWS: Final = 20

#: Enough rows for the import's batch to have several jobs.
_IMPORTED: Final = 400

#: One in this many customers has a full mailbox.
_FULL_MAILBOXES: Final = 8


class Day:
    """Places one order per step and keeps an export running."""

    def __init__(self) -> None:
        load(ORDERS)
        self._baskets = itertools.cycle(_read_baskets(ORDERS))
        self._number = itertools.count(1)

    def add_history(self) -> None:
        """Give a new database a week of completed jobs. Call this before a worker starts."""
        if CompletedJob.objects.exists():
            return
        params = {"job_name": count_sold.name, "release": settings.PGJOBS["RELEASE"]}
        with connection.cursor() as cursor:
            cursor.execute((DATA / "last_week.sql").read_text(), params)

    def start(self) -> None:
        """Enqueue jobs that wait for different reasons, and pause one queue."""
        set_target("reviews", timedelta(seconds=5))
        pause("reviews", reason="The new template is not ready yet.")
        orders = [self._place_order() for _ in range(_REVIEWS)]
        for order in orders:
            review = ask_for_review.using(queue="reviews", tenant=order.merchant_id)
            review.enqueue(order_id=order.pk)
        merchant, price_list = make_price_list(_IMPORTED)
        start_import(merchant, read_products(price_list.encode()))
        tenant = order.merchant_id
        ask_for_review.using(tenant=tenant, delay=timedelta(days=7)).enqueue(order_id=order.pk)
        unwanted = ask_for_review.using(tenant=tenant, delay=timedelta(days=1))
        unwanted.enqueue(order_id=order.pk).cancel(reason="The customer opted out.")

    def step(self) -> None:
        """Place the next order, and start an export if none is running."""
        order = self._place_order()
        if not ActiveJob.objects.of_job(export_orders.name).exists():
            export = export_orders.using(tenant=order.merchant_id)
            # The report is blocked until the export completes.
            daily_report.using(after=export.enqueue(merchant_id=order.merchant_id)).enqueue()

    def _place_order(self) -> Order:
        lines, number = next(self._baskets), next(self._number)
        address = {name: lines[0][name] for name in ("email", "city", "country")}
        address["name"] = lines[0]["customer"]
        if number % _FULL_MAILBOXES == 0:
            address["email"] = f"customer-{number}@{FULL}"
        merchant = Merchant.objects.get(slug=lines[0]["merchant"])
        basket = {merchant.products.get(sku=line["sku"]): int(line["quantity"]) for line in lines}
        return check_out(merchant, address, basket, key=uuid4())


def _read_baskets(path: Path) -> list[list[dict[str, str]]]:
    """Return the lines of each order in a CSV file, with undeliverable orders first."""
    grouped = itertools.groupby(read_lines(path), key=lambda line: line["order"])
    baskets = [list(lines) for _, lines in grouped]
    Random(1).shuffle(baskets)
    return sorted(baskets, key=lambda lines: lines[0]["country"] in SERVED)
