"""A ticket shop's day. ``python -m tests.celery.pretix`` runs it."""

from __future__ import annotations

import json
import subprocess
import sys
from contextlib import suppress
from datetime import timedelta
from io import StringIO
from pathlib import Path
from uuid import uuid4

import django
import pytest
from django.apps import apps
from django.conf import settings
from django.core.management import call_command
from django.test import Client
from django.utils.html import strip_tags
from django.utils.timezone import now
from django_scopes import scopes_disabled

from tests.fixtures.workers import PATIENCE, wait_until


def rows(model, app="pretixbase"):
    return apps.get_model(app, model).objects


def jobs(model):
    return rows(model, "django_pgjobs")


def output_of(*command):
    with suppress(SystemExit):
        call_command(*command, stdout=(output := StringIO()))
    return output.getvalue()


def health():
    return json.loads(output_of("pgjobs_health", "--json"))


def mails():
    return "".join(path.read_text() for path in Path(settings.EMAIL_FILE_PATH).glob("*"))


@pytest.fixture(scope="module", autouse=True)
def _worker():
    django.setup()
    from pretix.base.settings import GlobalSettingsObject

    GlobalSettingsObject().settings.update_check_perform = False
    assert not GlobalSettingsObject().settings.update_check_perform
    assert not settings.FETCH_ECB_RATES
    command = ["-m", "celery", "-A", "pretix.celery_app", "worker", "--concurrency=2"]
    with subprocess.Popen([sys.executable, *command]) as worker, scopes_disabled():
        try:
            wait_until(jobs("JobWorker").exists, "the worker is listed", patience=5 * PATIENCE)
            wait_until(lambda: health()["is_healthy"], "maintenance runs")
            yield
            worker.terminate()
            assert worker.wait(PATIENCE) == 0
        finally:
            worker.kill()


def assert_healthy():
    wait_until(lambda: not jobs("ActiveJob").exists(), "all tasks have run")
    assert (report := health())["is_healthy"], report["problems"]
    assert "admin@example.com" not in mails()


@pytest.fixture
def ticket():
    """Return the product of an event that has one seat."""
    event = rows("Event").create(
        organizer=rows("Organizer").create(name="Hall", slug=uuid4().hex),
        name="Concert",
        slug="concert",
        date_from=now() + timedelta(days=30),
        live=True,
        plugins="pretix.plugins.manualpayment,pretix.plugins.ticketoutputpdf",
    )
    event.settings.payment_manual__enabled = True
    event.settings.ticket_download = event.settings.ticketoutput_pdf__enabled = True
    event.settings.invoice_generate = "True"
    event.settings.invoice_address_asked = event.settings.attendee_names_asked = False
    item = event.items.create(name="Ticket", default_price=23, admission=True)
    event.quotas.create(name="Seats", size=1).items.add(item)
    return item


class Customer(Client):
    def __init__(self, ticket):
        super().__init__()
        self.ticket, self.shop = ticket, f"/{ticket.event.organizer.slug}/{ticket.event.slug}"

    def submit(self, path, data):
        """Send a form that starts a task, and poll for its result as the shop's script does."""
        first = self.post(self.shop + path, {**data, "ajax": "1"}).json()

        def poll():
            answer = first if first["ready"] else self.get(first["check_url"]).json()
            return answer["ready"] and answer

        return wait_until(poll, f"{path} has a result")

    def add_to_cart(self):
        return self.submit("/cart/add", {f"item_{self.ticket.pk}": "1"})

    def fill_in(self, step, data):
        response = self.post(f"{self.shop}/checkout/{step}/", data)
        assert response.status_code == 302, " ".join(strip_tags(response.text).split())

    def buy(self):
        assert (answer := self.add_to_cart())["success"], answer
        self.fill_in("questions", {"email": "jane@example.com"})
        self.fill_in("payment", {"payment": "manual"})
        assert (answer := self.submit("/checkout/confirm/", {}))["success"], answer
        return self.ticket.event.orders.get()


def test_it_sells_a_ticket(ticket):
    order = Customer(ticket).buy()
    order.payments.get().confirm()

    assert_healthy()
    assert order.invoices.get().file.read(4) == b"%PDF"
    assert f"Payment received for your order: {order.code}" in mails()
    assert "application/pdf" in mails()


def test_it_refuses_a_sold_out_ticket(ticket):
    Customer(ticket).buy()

    answer = Customer(ticket).add_to_cart()

    assert not answer["success"]
    assert "no longer available" in answer["message"]
    assert_healthy()
    assert jobs("CompletedJob").get(status="dead").error_class.endswith("CartError")


def test_it_runs_all_periodic_jobs(ticket):
    order = Customer(ticket).buy()
    assert_healthy()
    earlier = now() - timedelta(days=2)
    rows("Order").filter(pk=order.pk).update(expires=earlier)
    stuck = rows("OutgoingMail").filter(order=order)
    stuck.update(status="queued", created=earlier, subject="Stuck in the queue")

    output = output_of("runperiodic", "--verbosity=2")

    assert output.count("INFO Completed") == output.count("INFO Running") > 20, output
    assert_healthy()
    assert rows("Order").get(pk=order.pk).status == order.STATUS_EXPIRED
    assert "Stuck in the queue" in mails()
