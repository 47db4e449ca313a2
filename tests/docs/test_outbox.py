"""The outbox guide's recipes for webhooks to customers."""

from __future__ import annotations

import os
from base64 import b64encode
from uuid import uuid4

import pytest
from django.db import connection as wrapper
from django.db import models
from django.test.utils import isolate_apps
from django.urls import path
from rest_framework.response import Response
from rest_framework.views import APIView

from django_pgjobs.models import JobAttempt
from django_pgjobs.outbox.targets import get_target
from django_pgjobs.outbox.webhooks import Webhooks
from tests.docs.blocks import DOCS, blocks_of
from tests.outbox.webhooks import configure, receiver, send, start_receiver, wait

__all__ = ["configure", "receiver", "start_receiver"]

pytestmark = pytest.mark.django_db


class Hook(APIView):
    """A customer's receiver, with the default parsers of Django REST framework."""

    authentication_classes = ()

    def post(self, request):
        return Response(status=204 if request.data["type"] == "placed" else 400)


urlpatterns = [path("hooks", Hook.as_view())]


@pytest.fixture
def customer(configure, receiver, monkeypatch):
    with isolate_apps("tests.app"):

        class Customer(models.Model):
            id = models.UUIDField(primary_key=True)
            webhook_url = models.TextField()
            webhook_secret = models.TextField()

            class Meta:
                app_label = "recipe"

            def __str__(self):
                return str(self.pk)

    with wrapper.schema_editor() as editor:
        editor.create_model(Customer)
    recipes = [
        block.code for block in blocks_of(DOCS / "guide/webhooks.md") if "secrets_of" in block.code
    ]
    names = {"Customer": Customer, "Webhooks": Webhooks}
    exec(recipes[-1], names)  # noqa: S102
    monkeypatch.setitem(globals(), "CustomerWebhooks", names["CustomerWebhooks"])
    configure(BACKEND=f"{__name__}.CustomerWebhooks")
    key = uuid4()
    return Customer.objects.create(
        pk=key,
        webhook_url=receiver.url(200),
        webhook_secret="whsec_" + b64encode(bytes(32)).decode(),
    )


@pytest.mark.urls(__name__)
@pytest.mark.parametrize(("is_type_set", "status"), [(True, "completed"), (False, "failed")])
def test_rest_framework_reads_the_events_of_the_guides_target(
    live_server, settings, monkeypatch, is_type_set, status
):
    monkeypatch.setenv("WEBHOOK_SECRET", "whsec_" + b64encode(bytes(32)).decode())
    blocks = blocks_of(DOCS / "guide/webhooks.md")
    (example,) = (block.code for block in blocks if "FOR_CUSTOMERS" in block.code)
    names = {"os": os}
    exec(example, names)  # noqa: S102
    target = names["PGJOBS"]["OUTBOX"]["customers"] | {"ALLOW_PRIVATE": True}
    if not is_type_set:
        del target["CONTENT_TYPE"]
    settings.PGJOBS = {"OUTBOX": {"customers": target}}
    (event,) = send(f"{live_server.url}/hooks")

    wait("1s")

    assert event.status == status


def test_an_event_is_signed_after_its_customer_has_changed_their_url(customer, receiver):
    send(customer.webhook_url, tenant=customer)
    customer.webhook_url = receiver.url(204)
    customer.save()

    wait("1s")

    assert ["webhook-signature" in headers for headers, _ in receiver.requests] == [True]


def test_the_event_of_a_deleted_customer_is_cancelled(customer, receiver):
    (event,) = send(customer.webhook_url, tenant=customer)
    customer.delete()

    wait("1s")

    assert (event.status, receiver.requests) == ("cancelled", [])


def test_an_event_is_retried_if_its_customer_cannot_be_read(customer, receiver, monkeypatch):
    (event,) = send(customer.webhook_url, tenant=customer)
    monkeypatch.setattr(type(customer), "objects", None)

    wait("1s")

    assert (event.status, receiver.requests) == ("failed", [])


def test_no_secret_from_an_override_sends_nothing(customer, receiver, monkeypatch):
    monkeypatch.setattr(type(get_target("customers")), "secrets_of", lambda self, event: [])
    (event,) = send(customer.webhook_url, tenant=customer)

    wait("1s")

    assert "secrets_of() returned" in JobAttempt.objects.filter(job_id=event.id)[0].error_message
    assert receiver.requests == []


def test_a_blank_secret_is_blamed_on_its_source(customer, receiver):
    customer.webhook_secret = ""
    customer.save()
    (event,) = send(customer.webhook_url, tenant=customer)

    wait("1s")

    assert "secrets_of() returned" in JobAttempt.objects.filter(job_id=event.id)[0].error_message
    assert receiver.requests == []
    with pytest.raises(ValueError, match="SECRET must be"):
        Webhooks("hooks", secret="")
