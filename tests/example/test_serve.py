"""``make serve``: the long-running shop and its admin."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path
from urllib.parse import urlsplit

import psycopg
import pytest

from example_project.browser import Browser
from tests.example.databases import database
from tests.fixtures.browser import has_overflow

__all__ = ["database"]

CHECKOUT = Path(__file__).resolve().parents[2]

pytestmark = pytest.mark.exhaustive


@pytest.fixture
def shop(database):
    environment = {k: v for k, v in os.environ.items() if k != "DJANGO_SETTINGS_MODULE"}
    with subprocess.Popen(
        [sys.executable, "-m", "example_project.serve"],
        cwd=CHECKOUT,
        env={**environment, "DATABASE_URL": database},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        yield process
        process.terminate()


def read_until(lines, pattern):
    """Return the groups of the first line that matches."""
    for line in lines:
        assert "No worker is running" not in line
        if found := re.search(pattern, line):
            return found.groups()
    raise AssertionError(f"There is no line like {pattern!r}.")


def test_the_shop_takes_orders_and_stops_when_interrupted(shop):
    (site,) = read_until(shop.stdout, r"The shop +(\S+)/")
    (password,) = read_until(shop.stdout, r"user admin, password (\S+)")
    (logs,) = read_until(shop.stdout, r"Its logs +(\S+)/")
    browser = Browser(site)

    form = {"name": "Zoë", "email": "zoe@post.example", "city": "Köln", "country": "DE"}
    form |= browser.read_form("/merchants/nandu/")
    order = browser.post("/merchants/nandu/", {**form, "sku-NA-QUIJ": "2"})

    mail = Path(logs, "mail.log")
    wait_for(lambda: mail.exists() and "to zoe@post.example: Your order" in mail.read_text())
    wait_for(lambda: browser.get(urlsplit(order).path).count("state completed") == 2)
    login = {"username": "admin", "password": password, "next": "/admin/"}
    assert browser.post("/admin/login/", login) == f"{site}/admin/"
    assert "send_receipt" in browser.get("/admin/django_pgjobs/completedjob/")
    shop.send_signal(signal.SIGINT)
    assert shop.wait(timeout=30) == 0


@pytest.mark.exhaustive
def test_an_import_shows_its_progress_and_sends_one_email(shop, database):
    (site,) = read_until(shop.stdout, r"The shop +(\S+)/")
    (logs,) = read_until(shop.stdout, r"Its logs +(\S+)/")
    browser, mail = Browser(site), Path(logs, "mail.log")
    lines = [f"PA-{number},Paper,{number % 1_000 or 'free'}" for number in range(5_000)]

    with psycopg.connect(database) as connection:
        # The part with this product waits until the block ends.
        connection.execute(
            "INSERT INTO shop_product SELECT (jsonb_populate_record(old, %s)).* "
            "FROM shop_product AS old WHERE sku = 'NA-QUIJ'",
            ['{"id": -1, "sku": "PA-4999"}'],
        )
        text = "\n".join(["sku,name,price", *lines])
        page = urlsplit(browser.upload("/merchants/nandu/import/", "file", text)).path
        wait_for(lambda: '<progress max="100" value="98"' in browser.get(page))

    summary = "4,995 of 5,000 rows imported"
    wait_for(lambda: mail.exists() and summary in mail.read_text())
    assert summary in browser.get(page)
    assert mail.read_text().count(summary) == 1


def test_the_statistics_count_the_jobs_that_the_history_has(shop, database):
    read_until(shop.stdout, r"The shop +(\S+)/")
    # Whole periods, from before the worker started.
    end = "date_trunc('hour', now()) - interval '1 hour'"
    counts = [
        ("count(*)", "jobs_completed", "completed_at"),
        ("sum(completed + failed)", "queue_minutes", "minute"),
        ("sum(completed + failed)", "pgjobs_job_periods", "period"),
    ]

    with psycopg.connect(database) as connection:
        listed, by_queue, by_name = (
            connection.execute(
                f"SELECT {count} FROM {table} "
                f"WHERE {column} >= {end} - interval '20 hours' AND {column} < {end}"
            ).fetchone()[0]
            for count, table, column in counts
        )

    assert listed == by_queue == by_name


def test_the_shop_fits_a_phone(shop, chromium):
    (site,) = read_until(shop.stdout, r"The shop +(\S+)/")

    with chromium.new_page(viewport={"width": 360, "height": 800}) as page:
        for path in ("/", "/orders/1/", "/merchants/nandu/", "/merchants/nandu/import/"):
            assert page.goto(site + path).ok
            assert not has_overflow(page), path


def wait_for(condition):
    end = time.monotonic() + 90
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.1)
