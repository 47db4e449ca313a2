"""Positional arguments of Celery tasks, by the names of their parameters."""

from __future__ import annotations

from uuid import uuid4

import pytest
from celery import Celery
from django.core.management import CommandError, call_command

from django_pgjobs.celery.running.definitions import register
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob
from django_pgjobs.operations.actions.erasure import Person, preview
from tests.admin.conftest import url

pytestmark = pytest.mark.django_db


@pytest.fixture
def remind():
    app = Celery("shop", set_as_current=False, fixups=[])
    app.conf.broker_transport = "django_pgjobs.celery:Transport"

    @app.task(name="shop.remind", bind=True, shared=False, lazy=False)
    def remind(self, customer, order_id, note=None): ...

    register(app, registry, [remind.name])
    return remind


def search(client, text):
    rows = client.get(url("activejob"), {"q": text}).context["rows"]
    return {ActiveJob.objects.get(pk=row[0].pk).meta["celery"] for row in rows}


def test_the_search_finds_an_argument_at_its_position_only(remind, admin_client):
    firsts = [1, 'a, "b"]', [1, 2], {"tags": [{"a": "]"}], "b": 2}, uuid4()]
    wanted = {remind.delay(first, 42).id for first in firsts}
    wanted |= {remind.delay(1, order_id=42).id, remind.delay(1, [41, 42], "x").id}
    for others in [(42, 7), (1, 7, 42), ([1, 42], 7), ("1, 42", 7), (1, 420)]:
        remind.delay(*others)
    in_bonn = remind.delay({"city": "Bonn"}, 1)
    remind.delay(1, {"city": "Bonn"})

    assert search(admin_client, "order_id=42") == wanted
    assert search(admin_client, "customer.city=Bonn") == {in_bonn.id}


def test_the_page_names_positional_arguments(remind, admin_client):
    remind.delay(1, 42)

    page = admin_client.get(url("activejob", "change", ActiveJob.objects.get().pk))

    assert page.context["arguments"] == [("customer", "1"), ("order_id", "42")]


def test_an_erasure_reports_a_later_step_only_if_it_has_the_value(remind):
    (remind.s(1, 2) | remind.s(42)).delay()
    doubtful = ActiveJob.objects.get()
    (remind.s(1, 2) | remind.s(7)).delay()

    seen = preview(Person(arguments={"order_id": 42}))

    assert (seen.jobs, seen.uncertain) == (0, [f"job {doubtful.pk}"])


def test_an_erasure_fails_if_it_cannot_decode_a_task(remind):
    remind.delay(1, 7)
    call_command("pgjobs_erase", "--argument=order_id=42")
    ActiveJob.objects.update(payload=ActiveJob.objects.get().payload | {"body": "?"})

    with pytest.raises(CommandError, match="can't be decoded"):
        call_command("pgjobs_erase", "--argument=order_id=42")


def test_an_erasure_reports_an_unknown_task_only_if_it_has_the_value(remind):
    remind.app.send_task("shop.removed", (1, 42))
    doubtful = ActiveJob.objects.get()
    remind.app.send_task("shop.removed", (1, 7))
    remind.delay(42, 7)

    seen = preview(Person(arguments={"order_id": 42}))

    assert (seen.jobs, seen.uncertain) == (0, [f"job {doubtful.pk}"])
