"""On shards, mail follows the caller's transaction, and a setup that refuses it is reported."""

from __future__ import annotations

import pytest
from django.core.checks import run_checks
from django.core.mail import EmailMessage
from django.db import connections, transaction

from django_pgjobs.exceptions import EnqueueError
from django_pgjobs.mail import EmailBackend
from django_pgjobs.models import ActiveJob
from django_pgjobs.shards import ask_each
from tests.app.jobs import noop
from tests.mail.sending import LOCMEM, QUEUE, use_backend

from .conftest import ABROAD, AT_HOME, down, layout

pytestmark = pytest.mark.usefixtures("shards")

BY_REQUEST = {"CURRENT_TENANT": f"{__name__}.abroad"}


class Subclass(EmailBackend):
    pass


def abroad():
    return ABROAD


@pytest.fixture(autouse=True)
def backend(settings):
    use_backend(settings, QUEUE)


def send(*tenants, silently=True):
    messages = [EmailMessage(to=["ann@example.com"]) for _ in tenants]
    for message, tenant in zip(messages, tenants, strict=True):
        message.pgjobs_options = {"tenant": tenant}
    return EmailBackend(fail_silently=silently, using="real").send_messages(messages)


def counts():
    return tuple(ask_each(ActiveJob.objects.count).values())


def test_silent_mail_reaches_any_shard_without_a_transaction():
    assert send(AT_HOME) == send(ABROAD) == 1
    assert counts() == (1, 1)


@pytest.mark.parametrize("commits", [True, False])
@pytest.mark.parametrize("alias", ["home", "eu"])
@pytest.mark.parametrize("tenant", [0, ABROAD])
def test_silent_mail_is_enqueued_exactly_if_the_caller_commits(tenant, alias, commits):
    with transaction.atomic(using=alias):
        send(tenant)
        transaction.set_rollback(not commits, using=alias)

    assert sum(counts()) == commits


def test_only_mail_for_another_shard_waits_for_the_commit():
    with transaction.atomic(using="eu"):
        assert send(AT_HOME, ABROAD) == 2
        assert counts() == (0, 1)

    assert counts() == (1, 1)


@pytest.mark.parametrize("failing", [None, "default", "home"])
def test_silent_mail_waits_for_every_open_transaction(failing, django_capture_on_commit_callbacks):
    with (
        django_capture_on_commit_callbacks(execute=True),
        transaction.atomic(),
        transaction.atomic(using="home"),
    ):
        send(ABROAD)
        if failing:
            transaction.set_rollback(True, using=failing)

    assert counts() == (0, failing is None)


def test_silent_mail_outlasts_a_commit_hook_that_raises():
    @transaction.atomic(using="eu")
    def place_order():
        transaction.on_commit(lambda: 1 / 0, using="eu")
        send(AT_HOME)
        send(0)

    with pytest.raises(ZeroDivisionError):
        place_order()

    jobs = ActiveJob.objects.using("home").order_by("id")
    assert [job.tenant_id for job in jobs] == [AT_HOME, 0]


def test_commit_hooks_keep_their_order_and_a_savepoint_undoes_its_mail():
    calls = []
    with transaction.atomic(using="eu"):
        transaction.on_commit(lambda: calls.append(1), using="eu")
        send(AT_HOME)
        transaction.on_commit(lambda: calls.append(2), using="eu")
        with transaction.atomic(using="eu"):
            send(AT_HOME)
            transaction.set_rollback(True, using="eu")

    assert calls == [1, 2]
    assert counts() == (1, 0)


def test_a_routing_error_after_the_commit_skips_no_commit_hook(settings):
    calls = []
    with transaction.atomic(using="eu"):
        transaction.on_commit(lambda: calls.append(1), using="eu")
        send(AT_HOME)
        settings.PGJOBS = layout(SHARD_OF_TENANT="builtins.len")

    assert calls == [1]


def test_a_test_captures_the_mail_and_no_earlier_hook(django_capture_on_commit_callbacks):
    transaction.on_commit(lambda: 1 / 0)

    with django_capture_on_commit_callbacks(execute=True), transaction.atomic():
        send(ABROAD)

    assert counts() == (0, 1)


@pytest.mark.parametrize(("end", "count"), [(transaction.commit, 1), (transaction.rollback, 0)])
def test_silent_mail_follows_a_manual_transaction(end, count):
    transaction.set_autocommit(False, using="eu")
    try:
        send(AT_HOME)
    finally:
        end(using="eu")
        transaction.set_autocommit(True, using="eu")

    assert counts() == (count, 0)


def test_silent_mail_does_not_wait_where_autocommit_is_always_off(monkeypatch):
    monkeypatch.setitem(connections.settings["eu"], "AUTOCOMMIT", False)
    transaction.set_autocommit(False, using="eu")
    try:
        assert send(AT_HOME) == 1
        transaction.commit(using="eu")

        assert counts() == (1, 0)
    finally:
        transaction.rollback(using="eu")
        transaction.set_autocommit(True, using="eu")


def test_a_silenced_error_leaves_the_transaction_usable(caplog):
    with transaction.atomic(using="eu"), connections["eu"].cursor() as cursor:
        cursor.execute("SET TRANSACTION READ ONLY")

        assert send(ABROAD) == 0
        assert counts() == (0, 0)
    assert "read-only" in caplog.text


def test_an_error_after_the_commit_is_silenced_too(caplog):
    with down("eu"), transaction.atomic(using="home"):
        send(ABROAD)

    assert "Could not enqueue" in caplog.text


def test_other_enqueues_on_the_wrong_shard_still_raise():
    with transaction.atomic(using="home"):
        with pytest.raises(EnqueueError, match="'eu'"):
            send(ABROAD, silently=False)
        with pytest.raises(EnqueueError, match="'eu'"):
            noop.using(tenant=ABROAD).enqueue()

    assert counts() == (0, 0)


@pytest.fixture
def warnings_with(settings, monkeypatch):
    def warnings_with(pgjobs, *atomic):
        settings.PGJOBS = pgjobs
        for alias in atomic:
            monkeypatch.setitem(connections.settings[alias], "ATOMIC_REQUESTS", True)
        return [one.hint for one in run_checks() if one.id == "pgjobs.W050"]

    return warnings_with


@pytest.mark.parametrize(
    ("pgjobs", "atomic", "shard"),
    [
        (layout(EMAIL_QUEUE="events"), "home", "eu"),
        (layout(EMAIL_OPTIONS={"queue": "events"}), "home", "eu"),
        (layout(DEFAULT_QUEUE="events"), "home", "eu"),
        (layout(ABROAD, **BY_REQUEST), "home", "eu"),
        (layout(SHARD_OF_TENANT="builtins.str", **BY_REQUEST), "home", "eu"),
        (layout(**BY_REQUEST), "eu", "home"),
        (layout(), "default", "home"),
    ],
)
def test_a_check_warns_if_mail_cannot_join_the_request(warnings_with, pgjobs, atomic, shard):
    (hint,) = warnings_with(pgjobs, atomic)

    assert repr(shard) in hint


@pytest.mark.parametrize(
    ("pgjobs", "atomic"),
    [
        (layout(EMAIL_QUEUE="events"), []),
        (layout(EMAIL_QUEUE="events"), ["home", "eu"]),
        (layout(ABROAD, EMAIL_QUEUE="events", **BY_REQUEST), ["eu"]),
        (layout(ABROAD), ["home"]),
        (layout(**BY_REQUEST), ["home"]),
        ({"DATABASE": "home"}, ["default"]),
    ],
)
def test_the_check_accepts_mail_that_is_not_refused(warnings_with, pgjobs, atomic):
    assert warnings_with(pgjobs, *atomic) == []


@pytest.mark.parametrize(("path", "count"), [(f"{__name__}.Subclass", 1), (LOCMEM, 0), ("a.B", 0)])
def test_the_check_concerns_only_our_backend(warnings_with, settings, path, count):
    use_backend(settings, path)

    assert len(warnings_with(layout(EMAIL_QUEUE="events"), "home")) == count
