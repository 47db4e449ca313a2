"""An empty selection changes no job, whichever command, URL or operation receives it."""

from __future__ import annotations

import io
from contextlib import suppress
from functools import partial

import pytest
from django.core.management.base import CommandError

from django_pgjobs import operations as ops
from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import ActiveJob, BulkAct, CompletedJob
from django_pgjobs.operations import Person, UnfinishedFilter, UnsuccessfulFilter
from tests import factories
from tests.admin.conftest import url
from tests.app.jobs import echo
from tests.management.calls import run

EMPTY = (None, "", " ", [], [""])
FIELDS = ("job", "queue", "tenant", "since", "until")
ACTIONS = ("cancel", "purge", "reschedule", "move", "redrive")


@pytest.fixture(autouse=True)
def jobs(db, monkeypatch):
    monkeypatch.setattr("sys.stdin", io.StringIO())
    for tenant in (1, 2):
        echo.using(tenant=tenant, delay=3600, tags=["vip"]).enqueue(value="Jane Doe")
    factories.dead_job()


def commands(_client):
    for empty in EMPTY:
        for action in ACTIONS:
            own = {"to_queue": "other"} if action == "move" else {}
            for name in ("id", "status", *FIELDS):
                yield partial(run, f"pgjobs_{action}", no_input=True, **own, **{name: empty})
        for name in ("tag", "text", "argument"):
            yield partial(run, "pgjobs_erase", no_input=True, **{name: empty})
    yield partial(run, "pgjobs_erase", "--text", "-", no_input=True)
    yield partial(run, "pgjobs_move_tenant", "", "")


def with_selection(operation, kind, **values):
    operation(kind(**values))


def operations(_client):
    by_filter = [
        (ops.cancel_matching, UnfinishedFilter),
        (partial(ops.move_matching, queue="other"), UnfinishedFilter),
        (ops.redrive_matching, UnsuccessfulFilter),
        (partial(ops.start_bulk_action, "purge"), UnsuccessfulFilter),
    ]
    for action in ACTIONS:
        own = {"queue": "other"} if action == "move" else {}
        kind = UnsuccessfulFilter if action == "redrive" else UnfinishedFilter
        by_filter.append((partial(ops.start_bulk_action, action, **own), kind))
        yield from (partial(getattr(ops, action), empty, **own) for empty in EMPTY)
    for empty in (None, "", []):
        for operation, kind in by_filter:
            yield partial(operation, empty)
            for name in (*FIELDS, "batch", "all"):
                yield partial(with_selection, operation, kind, **{name: empty})
    for values in ({}, {"tag": ""}, {"text": ""}, {"text": " "}, {"arguments": {}}):
        yield partial(with_selection, ops.erase, Person, **values)


def urls(client):
    form = {"reason": "Mistake", "to_queue": "other", "pace": "all"}
    for action in ACTIONS:
        path = url("completedjob" if action == "redrive" else "activejob", action)
        for body in ({}, {"tenant": ""}, {"id": ""}, {"tenant_id": 1}, {"all": "0"}):
            yield partial(client.post, path, body)
        for query in ("", "?tenant=", "?id=", "?until="):
            yield partial(client.post, path + query, form)
    yield partial(client.post, url("activejob"), {"action": "cancel_jobs"})
    yield partial(client.post, url("completedjob"), {"action": "redrive_jobs"})


def rows():
    return [[*one.objects.order_by("pk").values()] for one in (ActiveJob, CompletedJob, BulkAct)]


@pytest.mark.slow
@pytest.mark.parametrize("calls", [commands, operations, urls])
def test_an_empty_selection_changes_nothing(calls, admin_client):
    before = rows()

    for call in calls(admin_client):
        with suppress(CommandError, OperationError):
            call()
        assert rows() == before, call


@pytest.mark.parametrize(("body", "left"), [({"tenant": 1, "job": ""}, 1), ({"all": 1}, 0)])
def test_a_script_can_cancel_some_or_all_jobs(admin_client, body, left):
    admin_client.post(url("activejob", "cancel"), body)

    assert ActiveJob.objects.count() == left


def test_a_confirmation_can_cancel_all_jobs(admin_client):
    page = admin_client.get(url("activejob", "cancel"))

    admin_client.post(page.context["address"], {"reason": "Mistake"})

    assert not ActiveJob.objects.exists()


def test_all_jobs_are_stored_as_a_filter_that_older_releases_read():
    ops.start_bulk_action("cancel", UnfinishedFilter(all=True))
    run("pgjobs_cancel", all=True, background=True)

    assert [one.wanted for one in BulkAct.objects.all()] == [{"filter": "unfinished"}] * 2
