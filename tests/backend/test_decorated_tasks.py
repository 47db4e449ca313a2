"""A decorator may take other arguments than the function whose signature it shows."""

from __future__ import annotations

from functools import wraps

import pytest

from django_pgjobs.models import CompletedJob
from django_pgjobs.parsing import parse_id
from django_pgjobs.testing import run_jobs
from tests.admin.conftest import url
from tests.app.tasks import task

pytestmark = pytest.mark.django_db


def with_order(function):
    @wraps(function)
    def load(order_id):
        return function({"id": order_id})

    return load


def with_client(function):
    @wraps(function)
    def connect(*args, **kwargs):
        return function("client", *args, **kwargs)

    return connect


@task()
@with_order
def refund(purchase):
    return purchase["id"]


@task()
@with_client
def track(client, order_id):
    return order_id


@task()
def archive(order_id):
    return order_id


@pytest.mark.parametrize("is_positional", [True, False])
@pytest.mark.parametrize(
    ("declared", "fields"),
    [(refund, ["args", "kwargs"]), (track, ["args", "kwargs"]), (archive, ["order_id"])],
)
def test_an_unchanged_clone_repeats_the_call(admin_client, declared, fields, is_positional):
    result = declared.enqueue(7) if is_positional else declared.enqueue(order_id=7)
    form = admin_client.get(url("activejob", "change", parse_id(result))).context["clone_form"]

    shown = {field.html_name: field.value() for field in form}
    admin_client.post(url("activejob", "act-clone", parse_id(result)), shown)
    run_jobs()

    assert [job.result for job in CompletedJob.objects.all()] == [7, 7]
    assert list(form.fields) == fields
