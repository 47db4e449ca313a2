"""Celery tasks in the admin and in the commands."""

from __future__ import annotations

import json
import pickle
from datetime import UTC, date, datetime
from decimal import Decimal
from uuid import UUID

import pytest
from celery import Celery
from django.core.management.base import CommandError

from django_pgjobs import operations
from django_pgjobs.celery.running.definitions import register
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.monitoring.status.lateness import _is_missing
from django_pgjobs.operations.actions.cloning import clone
from django_pgjobs.testing import run_jobs
from tests.admin.conftest import client_of, url, viewer  # noqa: F401
from tests.management.calls import answer, run

pytestmark = pytest.mark.django_db

ORDER = UUID("c9a646d3-9c61-4cb7-bfcd-ee2522c8f633")


@pytest.fixture
def mail():
    """Return a task that retries twice, and then fails."""
    app = Celery("mail", set_as_current=False, fixups=[])
    app.conf.broker_transport = "django_pgjobs.celery:Transport"

    @app.task(name="mail.send", bind=True, shared=False, lazy=False, max_retries=2)
    def send(self, *args, **kwargs):
        raise self.retry(exc=OSError(f"refusal {self.request.retries}"), countdown=0)

    register(app, registry, [send.name])
    return send


@pytest.fixture
def admin(admin_client):
    return admin_client


def page_of(client, job):
    return client.get(url(job._meta.model_name, "change", job.pk))


def search(client, text):
    rows = client.get(url("activejob"), {"q": text}).context["rows"]
    return [ActiveJob.objects.get(pk=row[0].pk).meta["celery"] for row in rows]


def test_the_pages_show_the_arguments_and_the_task_id(mail, admin):
    sent = mail.delay(7, order=ORDER, rates=[float("nan"), "\0", "\ud800"])

    page = page_of(admin, ActiveJob.objects.get())

    assert page.context["arguments"] == [
        ("args[0]", "7"),
        ("order", str(ORDER)),
        ("rates", r'[NaN, "\u0000", "\ud800"]'),
    ]
    assert sent.id in page.text
    assert admin.get(url("activejob")).context["rows"][0][2].startswith("(7,) {'order': ")


def test_the_list_respects_a_senders_argsrepr(mail, admin):
    mail.apply_async(("4111 1111",), argsrepr="(<card>,)")

    assert admin.get(url("activejob")).context["rows"][0][2] == "(<card>,)"


@pytest.mark.slow
def test_arguments_and_ids_need_the_payload_permission(mail, viewer):  # noqa: F811
    sent = mail.delay("jane@example.com")

    pages = page_of(viewer, ActiveJob.objects.get()).text + viewer.get(url("activejob")).text

    assert "jane" not in pages
    assert sent.id not in pages
    assert search(viewer, "jane@example.com") == search(viewer, sent.id) == []


def test_nothing_is_unpickled(mail, admin, monkeypatch):
    mail.apply_async(({7},), serializer="pickle")
    job = ActiveJob.objects.get()
    monkeypatch.setattr(pickle, "loads", pytest.fail)

    shown = {"argsrepr": "({7},)", "kwargsrepr": "{}"}
    assert dict(page_of(admin, job).context["arguments"]) == shown


@pytest.mark.slow
def test_tasks_are_found_by_id_and_by_argument(mail, admin):
    when = datetime(2030, 1, 2, 3, 4, 5, tzinfo=UTC)
    values = {"order": ORDER, "day": date(2030, 5, 6), "at": when, "price": Decimal("1.50")}
    first = mail.s("zoë", size=71, lines=[31, 32], to={"a": "}", "city": "Graz"}, **values)
    wanted = first.apply_async(link=mail.s(size=72)).id
    mail.delay("size: 71, 31]", float("nan"), "\0", size=710, note='"size": 71,', city="Graz")

    found = [wanted, f"task_id={wanted}", f"Task mail.send[{wanted}] received", "zoë", "text:71"]
    found += ["size=71", "lines=32", "text:31", "to.city=Graz", f"order={ORDER}", str(ORDER)]
    found += ["day=2030-05-06", "at=2030-01-02T03:04:05Z", "price=1.50"]
    assert {text: search(admin, text) for text in found} == {text: [wanted] for text in found}
    for text in ("size=7", "size=72", "lines=71", "lines=3", "other=71", "a(=["):
        assert search(admin, text) == []


@pytest.mark.slow
def test_each_retry_has_its_error_and_a_dead_task_can_be_redriven(mail, admin):
    mail.delay()
    for _ in range(3):
        run_jobs(raise_errors=False)
    job = CompletedJob.objects.get(status="dead")

    page = page_of(admin, job)

    errors = [f"OSError: refusal {number}" for number in range(3)]
    assert [event.detail for event in page.context["events"][1:]] == errors
    assert "only attempt" not in page.context["headline"].text
    admin.post(url("completedjob", "act-redrive", job.pk))
    assert [one.job.id for one in run_jobs(raise_errors=False)] == [job.pk]


@pytest.mark.slow
def test_a_task_cannot_be_cloned_or_enqueued_by_hand(mail, admin):
    mail.delay()
    job = ActiveJob.objects.get()
    enqueue = url("activejob", "enqueue")

    assert "clone" not in [action.name for action, _ in page_of(admin, job).context["acts"]]
    assert admin.get(url("activejob", "act-clone", job.pk)).status_code == 404
    assert mail.name not in admin.get(enqueue).context["names"]
    assert admin.get(enqueue, {"job": mail.name}).status_code == 404
    assert f"{enqueue}?job" not in admin.get(url("activejob", "name"), {"job": mail.name}).text
    with pytest.raises(OperationError, match="Celery"):
        clone(None, job.pk)


@pytest.mark.django_db(transaction=True)
def test_the_commands_find_and_show_a_task_but_do_not_enqueue_one(mail):
    sent = mail.delay(7, size="large")
    mail.delay(8)

    (listed,) = answer("pgjobs_list", task_id=[sent.id])

    shown = answer("pgjobs_show", listed["id"])
    assert (shown["task_id"], shown["arguments"]) == (sent.id, {"args[0]": 7, "size": "large"})
    assert "envelope" not in run("pgjobs_show", listed["id"])
    with pytest.raises(CommandError, match="Celery"):
        run("pgjobs_enqueue", mail.name, "envelope=a", "body=b")


def test_encrypted_arguments_are_shown_only_on_the_tasks_page(mail, admin, settings):
    settings.PGJOBS = settings.PGJOBS | {"ENCRYPT": True, "ENCRYPTION_KEYS": [new_key()]}
    mail.delay("jane")
    job = ActiveJob.objects.get()

    assert "jane" not in json.dumps([job.payload, job.meta]) + admin.get(url("activejob")).text
    assert page_of(admin, job).context["arguments"] == [("args[0]", "jane")]


def test_a_task_that_this_process_has_not_imported_is_not_called_missing(mail):
    assert not _is_missing("mail.send_digest", [])


def test_a_task_is_erased_by_text(mail):
    mail.delay(email="zoë@example.com")
    mail.delay(email="other@example.com")

    operations.erase(operations.Person(text="zoë@example.com"), reason="Request 12")

    assert ActiveJob.objects.count() == 1
