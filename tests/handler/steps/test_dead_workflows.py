"""A message is never lost in silence: not to a dead workflow, nor to one that doesn't read it."""

from __future__ import annotations

from datetime import timedelta

import pytest
from asgiref.sync import async_to_sync
from django.core.management import call_command
from django.db import connection
from django.utils import timezone

from django_pgjobs import JobContext, get_job, operations
from django_pgjobs.conf import get_settings
from django_pgjobs.models import ActiveJob
from django_pgjobs.models.steps import JobMessage
from django_pgjobs.monitoring.status.health import read_health
from django_pgjobs.monitoring.status.problems import Kind
from django_pgjobs.testing import advance, run_jobs
from tests.admin.conftest import url

pytestmark = pytest.mark.django_db


@pytest.fixture
def bugs():
    return [ValueError("bad deploy")]


@pytest.fixture
def fulfill(declare, bugs):
    @declare(name="tests.fulfill", unique_by=["order_id"], max_attempts=1)
    def fulfill(context: JobContext, order_id: int) -> str:
        context.step("invoice", int)
        if bugs:
            raise bugs[0]
        return context.receive("paid", timeout="14d").value

    return fulfill


@pytest.fixture
def dead(fulfill):
    job = fulfill.enqueue(7)
    run_jobs(raise_errors=False)
    assert job.status == "dead"
    return job


def reported():
    return [
        one.job_id
        for one in read_health(connection, get_settings()).problems
        if one.kind == Kind.UNREAD_MESSAGE
    ]


def test_the_explanation_of_a_dead_workflow_mentions_its_message(dead, capsys):
    call_command("pgjobs_why", dead.id)
    assert "unread" not in capsys.readouterr().out

    dead.send("paid", "pi_1", even_if_dead=True)

    call_command("pgjobs_why", dead.id)
    assert "unread" in capsys.readouterr().out


def test_by_default_a_dead_workflow_is_not_found_and_takes_no_message(fulfill, dead):
    assert fulfill.find(order_id=7) is None
    assert dead.send("paid", "pi_1") is False
    assert not JobMessage.objects.exists()
    assert not reported()


@pytest.mark.parametrize("way", ["handle", "async", "operations"])
def test_a_dead_workflow_gets_its_message_after_a_redrive(fulfill, dead, bugs, way):
    def send(value):
        if way == "operations":
            return operations.send_message(dead.id, "paid", value)
        if way == "async":
            found = async_to_sync(fulfill.afind_including_dead)(order_id=7)
            return async_to_sync(found.asend)("paid", value, even_if_dead=True)
        return fulfill.find_including_dead(order_id=7).send("paid", value, even_if_dead=True)

    assert [send("pi_1"), send("again")] == [True, False]
    assert reported() == [dead.id]

    bugs.clear()
    dead.redrive()
    assert not reported()
    run_jobs()

    assert get_job(dead.id).result == "pi_1"


def test_an_old_dead_workflow_is_reported_when_it_gets_a_message(dead):
    advance("3d")
    dead.send("paid", even_if_dead=True)

    assert reported() == [dead.id]


def test_only_the_latest_job_with_the_key_is_found(fulfill, dead, bugs):
    assert fulfill.find_including_dead(order_id=8) is None
    assert fulfill.using(tenant=2).find_including_dead(order_id=7) is None
    bugs.clear()

    again = fulfill.enqueue(7)
    assert fulfill.find_including_dead(order_id=7).id == again.id

    again.send("paid")
    run_jobs()
    assert fulfill.find_including_dead(order_id=7) is None


@pytest.mark.parametrize("status", ["completed", "cancelled"])
def test_another_finished_job_takes_no_message(fulfill, bugs, status):
    bugs.clear()
    job = fulfill.enqueue(7)
    job.send("paid") if status == "completed" else job.cancel()
    run_jobs()

    assert (job.status, job.send("other", even_if_dead=True)) == (status, False)
    assert not operations.send_message(job.id, "other")


@pytest.mark.parametrize("on", [None, ["signed", "declined"]])
@pytest.mark.parametrize(("sent_after", "arrived"), [(30, True), (90, False)])
@pytest.mark.parametrize("delay", ["paused", "dead before the wait", "dead in the wait"])
def test_a_message_counts_by_when_it_was_sent(
    declare, time_machine, *, on, sent_after, arrived, delay
):
    time_machine.move_to(timezone.now())
    valid_until, bugs = timezone.now() + timedelta(hours=1), []

    @declare(max_attempts=1)
    def offer(context: JobContext) -> bool:
        if bugs:
            raise ValueError("bad deploy")
        return context.receive("signed", on=on, timeout=valid_until).arrived

    job = offer.enqueue()
    if delay == "dead in the wait":
        run_jobs()
        ActiveJob.objects.update(status="pending")
    if delay != "paused":
        bugs.append(1)
        run_jobs(raise_errors=False)
        bugs.clear()
    time_machine.shift(timedelta(minutes=sent_after))
    job.send("signed", even_if_dead=True)
    time_machine.shift(timedelta(days=1))
    if delay != "paused":
        assert job.redrive()
    run_jobs()

    assert get_job(job.id).result is arrived


@pytest.mark.parametrize("is_unread", [True, False])
def test_completing_with_an_unread_message_is_logged_and_shown(
    fulfill, bugs, caplog, admin_client, is_unread
):
    bugs.clear()
    job = fulfill.enqueue(7)
    job.send("paid")
    if is_unread:
        job.send("refunded")
    run_jobs()

    page = admin_client.get(url("completedjob", "change", job.id))

    assert job.status == "completed"
    assert (f"unread messages: id={job.id} name=tests.fulfill count=1" in caplog.text) == is_unread
    assert ("completed without receiving" in page.text) == is_unread
