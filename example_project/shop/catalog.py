"""Sample data: the merchants and products in a CSV file of orders, and a price list."""

from __future__ import annotations

import csv
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path

from django.db import transaction

from .models import Merchant


def read_lines(path: Path) -> Iterator[dict[str, str]]:
    """Yield each line of a CSV file as a dict keyed by column name."""
    with path.open(encoding="utf-8", newline="") as file:
        yield from csv.DictReader(file)


def load(path: Path) -> None:
    """Create any merchants and products in a CSV file of orders that don't exist yet."""
    with transaction.atomic():
        for line in read_lines(path):
            slug = line["merchant"]
            merchant, _ = Merchant.objects.get_or_create(
                slug=slug,
                defaults={"name": line["merchant_name"], "email": f"{slug}@shop.example"},
            )
            merchant.products.get_or_create(
                sku=line["sku"],
                defaults={"name": line["product"], "price": Decimal(line["price"])},
            )


def make_price_list(rows: int) -> tuple[Merchant, str]:
    """Return a merchant and a CSV file for it to import. One row in a thousand has no price."""
    merchant, _ = Merchant.objects.get_or_create(
        slug="papierladen", defaults={"name": "Papierladen", "email": "paper@shop.example"}
    )
    lines = ["sku,name,price"]
    for number in range(rows):
        price = f"{number % 90}.50" if number % 1_000 else ""
        lines.append(f"PA-{number},Paper {number},{price}")
    return merchant, "\n".join(lines)
