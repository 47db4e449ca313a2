"""Test the shop's jobs without a worker: ``python example_project/manage.py test``"""

from __future__ import annotations

from datetime import timedelta
from smtplib import SMTPRecipientsRefused
from unittest.mock import patch
from uuid import uuid4

from django.conf import settings
from django.contrib.auth.models import User
from django.core import mail
from django.core.files.uploadedfile import SimpleUploadedFile
from django.core.mail import EmailMessage
from django.db import connection
from django.test import TestCase, override_settings
from django.test.utils import CaptureQueriesContext
from django.utils import translation

from django_pgjobs import Batch, get_job
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.operations import redrive, redrive_from_step
from django_pgjobs.testing import (
    advance,
    assert_enqueued,
    assert_not_enqueued,
    enqueued,
    make_job,
    run_jobs,
)

from .carriers import NotDeliverable
from .jobs import (
    ask_for_review,
    book_shipment,
    count_sold,
    daily_report,
    export_orders,
    import_products,
    refund_order,
    send_receipt,
)
from .models import Import, Merchant, Order, Product, Refund


class ShopTestCase(TestCase):
    """Sets up a merchant with one product, and has a helper that orders it."""

    @classmethod
    def setUpTestData(cls) -> None:
        cls.merchant = Merchant.objects.create(slug="inks", name="Inks", email="inks@shop.example")
        cls.ink = Product.objects.create(merchant=cls.merchant, sku="INK", name="Ink", price=5)

    def fill_in(self) -> dict[str, str]:
        form = {"name": "Ann", "email": "ann@post.example", "city": "Graz", "country": "AT"}
        prices = {f"price-{one.sku}": str(one.price) for one in self.merchant.products.all()[:99]}
        return {**form, **prices, "token": str(uuid4()), "sku-INK": "2"}

    def order(self, **answers: str) -> Order:
        self.client.post(self.merchant.get_absolute_url(), self.fill_in() | answers)
        return Order.objects.latest("pk")

    def subjects(self) -> list[str]:
        return [message.subject for message in mail.outbox]


class OrderTests(ShopTestCase):
    """Jobs are enqueued with the order."""

    def test_an_order_enqueues_its_jobs(self):
        order = self.order()

        self.assertEqual(enqueued(send_receipt), [{"order_id": order.pk}])
        self.assertEqual(enqueued(count_sold), [{"product_ids": [self.ink.pk]}])
        assert_enqueued(book_shipment.using(tenant=self.merchant.pk), order_id=order.pk)
        assert_enqueued(ask_for_review.using(delay=settings.SHOP_REVIEW_DELAY))

    def test_a_double_click_places_one_order_but_a_changed_form_another(self):
        form = self.fill_in()

        first, second = self.order(**form), self.order(**form)

        self.assertEqual((first, first.total, len(enqueued(send_receipt))), (second, 10, 1))
        self.assertEqual(self.order(**form | {"sku-INK": "3"}).total, 15)
        self.assertNotEqual(self.order(), first)

    def test_a_price_that_has_changed_must_be_accepted(self):
        form = self.fill_in()
        Product.objects.update(price=7)

        page = self.client.post(self.merchant.get_absolute_url(), form)

        self.assertContains(page, "The price is now 7.00 €", status_code=400)
        self.assertContains(page, 'name="price-INK" value="7.00"', status_code=400)
        self.assertFalse(Order.objects.exists())
        self.assertEqual(self.order(**form | {"price-INK": "7.00"}).total, 14)

    def test_an_order_without_a_product_enqueues_nothing(self):
        self.client.post(self.merchant.get_absolute_url(), {"name": "Ann", "sku-INK": "0"})

        assert_not_enqueued()

    def test_a_large_catalog_is_ordered_from_one_page(self):
        Product.objects.bulk_create(
            Product(merchant=self.merchant, sku=f"A{n:04}", name="A", price=1)
            for n in range(1_200)
        )
        form = self.client.get(self.merchant.get_absolute_url(), {"page": 12}).context["form"]
        prices = {"price-A1199": "1.00", "price-INK": "5.00"}

        order = self.order(**dict.fromkeys(form.products, "0") | {"sku-A1199": "3"} | prices)

        self.assertEqual(order.total, 13)

    def test_a_sku_may_be_the_name_of_another_field(self):
        Product.objects.create(merchant=self.merchant, sku="city", name="Map", price=1)

        order = self.order(**{"sku-city": "1"})

        self.assertEqual((order.city, order.total), ("Graz", 11))


class JobTests(ShopTestCase):
    """Jobs do their work, even when something fails."""

    def test_an_order_is_sent_and_counted(self):
        order = self.order()

        run_jobs()

        order.refresh_from_db()
        self.ink.refresh_from_db()
        self.assertRegex(order.shipment, r"^PKG-\d+$")
        self.assertEqual(self.ink.sold, 2)
        self.assertEqual(self.subjects(), [f"Your order {order.pk} at Inks"])

    def test_the_products_of_many_orders_are_counted_at_once(self):
        self.order()
        self.order()

        with CaptureQueriesContext(connection) as queries:
            run_jobs()

        self.ink.refresh_from_db()
        self.assertEqual(self.ink.sold, 4)
        updates = [q for q in queries if q["sql"].startswith('UPDATE "shop_product"')]
        self.assertEqual(len(updates), 1)

    def test_a_customer_gets_only_one_review_request(self):
        self.order()
        self.order()
        run_jobs()
        mail.outbox.clear()

        advance(settings.SHOP_REVIEW_DELAY)
        run_jobs()

        self.assertEqual(self.subjects(), ["How did you like Inks?"])

    def test_an_undeliverable_address_raises_an_error(self):
        self.order(country="GL")

        with self.assertRaisesMessage(NotDeliverable, "No carrier delivers to Graz, GL."):
            run_jobs()

    def test_one_carriers_outage_does_not_block_the_others(self):
        with override_settings(SHOP_OFFLINE_CARRIERS=["NO"]):
            waiting = [self.order(country="NO") for _ in range(5)]
            run_jobs(raise_errors=False)
            waiting.append(self.order(country="NO"))
            sent = self.order(country="AT")
            run_jobs()
            # The circuit breaker has opened: the last one was not even tried.
            self.assertEqual(get_job(waiting[-1].shipment_job).status, "blocked")

        advance("1 hour")
        run_jobs()

        for order in [*waiting, sent]:
            order.refresh_from_db()
            self.assertTrue(order.shipment)

    def test_a_rejected_receipt_is_retried(self):
        order = self.order()
        with patch.object(EmailMessage, "send", side_effect=SMTPRecipientsRefused({})):
            run_jobs(raise_errors=False)
        assert_enqueued(send_receipt, order_id=order.pk)

        advance("1 hour")
        run_jobs()

        self.assertIn(f"Your order {order.pk} at Inks", self.subjects())

    def test_a_duplicate_receipt_has_the_same_message_id(self):
        self.order()

        run_jobs(crash_after="handler")
        run_jobs()

        one, other = mail.outbox
        self.assertEqual(one.extra_headers["Message-ID"], other.extra_headers["Message-ID"])

    def test_a_report_is_sent_every_morning(self):
        advance("2 days", schedules=[daily_report])

        run_jobs()

        self.assertEqual(len(self.subjects()), 2)

    def test_deleting_an_order_recounts_its_products(self):
        order = self.order()
        run_jobs()

        order.delete()
        run_jobs()

        self.ink.refresh_from_db()
        self.assertEqual(self.ink.sold, 0)


class ImportTests(ShopTestCase):
    """An import says what became of every row."""

    def upload(self, *lines: str, slug: str = "inks") -> Import:
        file = SimpleUploadedFile("prices.csv", "\n".join(["sku,name,price", *lines]).encode())
        self.client.post(f"/merchants/{slug}/import/", {"file": file})
        return Import.objects.latest("pk")

    def test_an_import_shows_progress_and_sends_one_summary(self):
        started = self.upload("INK,Ink,6", "PEN,Pen,much", "NIB,Nib,0")
        self.assertContains(self.client.get(started.get_absolute_url()), "<progress")

        run_jobs()

        self.assertEqual(self.subjects(), [f"{started}: 2 of 3 rows imported"])
        self.assertEqual(mail.outbox[0].body, "Row 3, price: Enter a number.")
        self.assertEqual(dict(Product.objects.values_list("sku", "price")), {"INK": 6, "NIB": 0})

    def test_each_error_names_its_row_and_column(self):
        lines = [",A,1", ",B,1", "", "C,,", "D,D,-5.00", "E,E,1", "E,F,2", f"G,{'g' * 70_000},1"]
        started = self.upload(*lines)

        run_jobs()

        self.assertEqual(
            [problem.partition(":")[0].removeprefix("Row ") for problem in started.problems()],
            ["2, sku", "3, sku", "5, name", "5, price", "6, price", "8, sku", "9, name"],
        )
        self.assertEqual(Product.objects.get(sku="E").price, 1)

    def test_merchants_can_have_the_same_sku(self):
        other = Merchant.objects.create(slug="dyes", name="Dyes", email="dyes@shop.example")
        self.upload("INK,Dye,9", slug="dyes")

        run_jobs()

        self.assertEqual(self.order().total, 10)
        self.assertEqual(other.products.get().price, 9)

    def test_a_cancelled_import_names_the_rows_that_it_left_out(self):
        started = self.upload(*(f"P{n},Pen,1" for n in range(250)))
        first = ActiveJob.objects.of_job(import_products).earliest("id")
        import_products(**first.payload)

        Batch(started.batch_id).cancel(reason="Suspected of fraud.")
        run_jobs()

        page = self.client.get(started.get_absolute_url()).text
        for shown in (page, mail.outbox[0].subject + mail.outbox[0].body):
            self.assertIn("100 of 250 rows imported", shown)
            self.assertIn("Rows 102 to 251: Not imported", shown)
            self.assertNotIn("fraud", shown)

    def test_a_retried_import_sends_one_correction(self):
        started = self.upload(*(f"P{n},Pen,1" for n in range(250)))
        Batch(started.batch_id).cancel()
        run_jobs()

        redrive(CompletedJob.objects.of_job(import_products))
        run_jobs()
        advance("1 minute")
        run_jobs()

        self.assertEqual(
            self.subjects(), [f"{started}: {count} of 250 rows imported" for count in (0, 250)]
        )

    def test_the_outcome_outlasts_the_job_history(self):
        started = self.upload("INK,Ink,6", "PEN,Pen,")
        run_jobs()

        Import.objects.update(batch_id=started.batch_id + 1)

        page = self.client.get(started.get_absolute_url())
        self.assertContains(page, "1 of 2 rows imported")
        self.assertContains(page, "Row 3, price")

    def test_the_form_rejects_a_file_with_shifted_cells(self):
        file = SimpleUploadedFile("pots.csv", b"sku,name,price\nPOT,Pot,1,249.90")

        response = self.client.post("/merchants/inks/import/", {"file": file})

        self.assertContains(response, "Row 2", status_code=400)
        assert_not_enqueued(import_products)


@override_settings(SHOP_EXPORT_DURATION=timedelta(0))
class ExportTests(ShopTestCase):
    """An export has a progress bar, and can be cancelled and downloaded."""

    url = "/merchants/inks/export/"

    def test_a_double_click_starts_one_export_to_download(self):
        order = self.order()
        for _double_click in range(2):
            self.assertContains(self.client.post(f"{self.url}start/", follow=True), "<progress")
        self.assertEqual(len(enqueued(export_orders)), 1)
        self.assertEqual(self.client.get(f"{self.url}download/").status_code, 404)

        run_jobs()

        self.assertContains(self.client.get(self.url), "Download")
        file = self.client.get(f"{self.url}download/").content.decode("utf-8-sig")
        self.assertEqual(file, f"order,sku,quantity,price\r\n{order.pk},INK,2,5.00\r\n")
        self.assertEqual(self.client_class().get(f"{self.url}download/").status_code, 404)

    def test_a_sku_is_never_a_formula(self):
        self.order()
        Product.objects.update(sku="=1+1")
        self.client.post(f"{self.url}start/")

        run_jobs()

        self.assertContains(self.client.get(f"{self.url}download/"), ",'=1+1,")

    def test_a_merchant_can_cancel(self):
        self.client.post(f"{self.url}start/")

        self.client.post(f"{self.url}cancel/")

        self.assertEqual(CompletedJob.objects.of_job(export_orders).get().status, "cancelled")

    def test_a_visitor_cancels_only_their_own_export(self):
        other = self.client_class()
        for visitor in (self.client, other):
            visitor.post(f"{self.url}start/")

        other.post(f"{self.url}cancel/")
        run_jobs()

        self.assertContains(self.client.get(self.url), "Download")
        self.assertContains(other.get(self.url), "Cancelled")

    def test_a_late_click_on_cancel_keeps_the_file(self):
        self.client.post(f"{self.url}start/")
        run_jobs()

        self.assertContains(self.client.post(f"{self.url}cancel/", follow=True), "Download")

    def test_a_merchant_does_not_read_why_an_operator_cancelled(self):
        self.client.post(f"{self.url}start/")

        get_job(self.client.session["export-inks"]).cancel(reason="Suspected of fraud.")

        self.assertContains(self.client.get(self.url), "Cancelled")
        self.assertNotContains(self.client.get(self.url), "fraud")


@override_settings(SHOP_EXPORT_DURATION=timedelta(0))
class PageTests(ShopTestCase):
    """Views enqueue jobs and show their status."""

    def test_a_customer_does_not_read_why_an_operator_cancelled(self):
        order = self.order()

        get_job(order.shipment_job).cancel(reason="Suspected of fraud.")

        for url in ("/", order.get_absolute_url()):
            self.assertContains(self.client.get(url), 'class="state cancelled"')
            self.assertNotContains(self.client.get(url), "fraud")

    def test_a_newsletter_has_a_page_once_it_is_requested(self):
        self.assertEqual(self.client.get("/newsletter/").status_code, 404)

        page = self.client.post("/merchants/inks/newsletter/", follow=True)

        self.assertContains(page, "<pgjobs-output")

    def test_an_order_shows_that_its_receipt_is_dead(self):
        order = self.order()
        order.receipt_job = make_job(send_receipt, "dead", order_id=order.pk).id
        order.save()

        self.assertContains(self.client.get(order.get_absolute_url()), 'class="state dead"')

    def test_a_job_records_the_user_request_id_and_language(self):
        user = User.objects.create_user("ann")
        self.client.force_login(user)
        self.addCleanup(translation.deactivate)

        headers = {"X-Request-ID": "r1", "Accept-Language": "de"}
        self.client.post("/merchants/inks/export/start/", headers=headers)

        assert_enqueued(export_orders.using(meta={"user": "ann", "request_id": "r1"}))
        (run,) = run_jobs()
        self.assertEqual(run.job.meta["language"], "de")


class RefundTests(ShopTestCase):
    """A refund waits for a person, and is paid once."""

    def setUp(self):
        order = self.order()
        run_jobs()
        mail.outbox.clear()
        for _double_click in range(2):
            self.client.post(f"/orders/{order.pk}/refund/")
        self.refund = Refund.objects.get()
        self.client.force_login(User.objects.create_superuser("bea"))

    def decide(self, decision: str) -> int:
        return self.client.post(self.refund.get_absolute_url(), {"decision": decision}).status_code

    def outcome(self) -> tuple[str, int]:
        refund = Refund.objects.get()
        return refund.status, int(refund.order.customer.credit)

    def test_an_approved_refund_is_paid(self):
        run_jobs(replay_steps=True)
        self.assertContains(self.client.get(self.refund.get_absolute_url()), "Approve")
        self.assertIn(f"http://testserver/refunds/{self.refund.pk}/", mail.outbox[0].body)

        self.decide("yes")
        page = self.client.get(self.refund.get_absolute_url())
        for shown in ("Approved by bea", ">decided<", "<progress"):
            self.assertContains(page, shown)
        run_jobs(replay_steps=True)

        self.assertContains(self.client.get(self.refund.get_absolute_url()), "now 10.00 €")
        self.assertEqual(self.outcome(), ("paid", 10))
        self.assertEqual(
            self.subjects(), [f"{self.refund} needs a decision", f"{self.refund}: paid"]
        )

    def test_the_first_decision_counts_even_before_the_job_has_started(self):
        self.decide("no")
        self.decide("yes")
        run_jobs(replay_steps=True)

        self.assertEqual(self.outcome(), ("rejected", 0))

    def test_a_refund_expires_without_a_decision(self):
        run_jobs(replay_steps=True)

        advance(timedelta(days=3, minutes=1))
        run_jobs(replay_steps=True)
        self.decide("yes")

        self.assertEqual(self.outcome(), ("expired", 0))

    def test_a_retry_does_not_pay_again(self):
        run_jobs(replay_steps=True)
        self.decide("yes")
        with patch.object(EmailMessage, "send", side_effect=ConnectionError):
            run_jobs(raise_errors=False)

        advance(timedelta(hours=1))
        run_jobs(replay_steps=True)

        self.assertEqual(self.outcome(), ("paid", 10))
        self.assertIn(f"{self.refund}: paid", self.subjects())

    def test_clones_of_the_job_do_not_pay_again(self):
        (arguments,) = enqueued(refund_order)
        early_clone = refund_order.enqueue(**arguments)
        run_jobs(replay_steps=True)
        mail.outbox.clear()

        self.decide("yes")
        early_clone.send("decision", "yes")
        run_jobs(replay_steps=True)
        refund_order.enqueue(**arguments).send("decision", "yes")
        run_jobs(replay_steps=True)

        self.assertEqual(self.outcome(), ("paid", 10))
        self.assertEqual(self.subjects(), [f"{self.refund}: paid"])

    def test_a_mistyped_message_settles_nothing(self):
        get_job(self.refund.job_id).send("decision", "yse")

        run_jobs(raise_errors=False)

        self.assertEqual(self.outcome(), ("requested", 0))
        self.assertEqual(Refund.objects.get().state, "stopped")

        redrive_from_step(self.refund.job_id, "decision")
        self.decide("yes")
        run_jobs(replay_steps=True)

        self.assertEqual(self.outcome(), ("paid", 10))

    def test_a_decision_needs_a_permission(self):
        self.client.force_login(User.objects.create_user("ann"))

        self.decide("yes")
        run_jobs()

        self.assertEqual(self.outcome(), ("requested", 0))

    def test_a_refund_is_stopped_until_its_cancelled_job_is_retried(self):
        get_job(self.refund.job_id).cancel()

        self.assertContains(self.client.get(self.refund.order.get_absolute_url()), ">stopped<")
        self.assertNotContains(self.client.get(self.refund.get_absolute_url()), "Approve")
        self.assertEqual(self.decide("yes"), 409)
        self.assertEqual(Refund.objects.get().decision, "")

        redrive(self.refund.job_id)
        self.decide("yes")
        run_jobs(replay_steps=True)

        self.assertEqual(self.outcome(), ("paid", 10))
