"""Simulated customers, who place orders over HTTP."""

from __future__ import annotations

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final
from uuid import uuid4

from .browser import Browser
from .shop.catalog import read_lines

#: How many customers order concurrently.
CUSTOMERS: Final = 4


def place_orders(site: str, path: Path) -> list[str]:
    """Place the orders in a CSV file concurrently, and return the URL of each order's page.

    Raises:
        HTTPError: an order was rejected.
    """
    here = threading.local()
    grouped = itertools.groupby(read_lines(path), key=lambda line: line["order"])
    orders = [list(lines) for _, lines in grouped]
    # The prices don't change meanwhile, so each merchant's form is opened only once.
    pages = {_page(lines) for lines in orders}
    forms = {page: Browser(site).read_form(page) for page in pages}

    def place(lines: list[dict[str, str]]) -> str:
        if not hasattr(here, "browser"):
            here.browser = Browser(site)
        page = _page(lines)
        return here.browser.post(page, forms[page] | _answers(lines))

    with ThreadPoolExecutor(CUSTOMERS) as pool:
        return list(pool.map(place, orders))


def _page(lines: list[dict[str, str]]) -> str:
    return f"/merchants/{lines[0]['merchant']}/"


def _answers(lines: list[dict[str, str]]) -> dict[str, str]:
    first = lines[0]
    return {
        "token": str(uuid4()),
        "name": first["customer"],
        "email": first["email"],
        "city": first["city"],
        "country": first["country"],
        **{f"sku-{line['sku']}": line["quantity"] for line in lines},
    }
