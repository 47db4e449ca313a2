"""On shards, mail follows the caller's transaction, and a setup that refuses it is reported."""

from __future__ import annotations

import json
from contextlib import contextmanager
from io import StringIO

import pytest
from django.core.checks import run_checks
from django.core.mail import EmailMessage
from django.core.management import call_command
from django.db import connections, transaction

from django_pgjobs.exceptions import EnqueueError
from django_pgjobs.mail import EmailBackend
from django_pgjobs.models import ActiveJob
from django_pgjobs.shards import ask_each
from django_pgjobs.testing import advance, run_jobs
from tests.app.jobs import noop
from tests.mail.sending import LOCMEM, QUEUE, use_backend
from tests.producer.notifications import add_worker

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


def test_mail_for_another_shard_joins_the_transaction():
    with down("home"), transaction.atomic(using="eu"):
        assert send(AT_HOME, ABROAD) == 2

    assert counts() == (0, 2)


def test_mail_stays_on_its_own_shard_if_that_has_a_transaction_too():
    with transaction.atomic(using="home"), transaction.atomic(using="eu"):
        send(AT_HOME, ABROAD)

    assert counts() == (1, 1)


def test_a_transaction_on_no_shard_does_not_hold_silent_mail():
    with transaction.atomic():
        assert send(ABROAD) == 1
        assert counts() == (0, 1)


def test_mail_of_a_pinned_queue_is_a_problem_until_a_worker_sends_it(settings, mailoutbox):
    settings.PGJOBS = settings.PGJOBS | {"EMAIL_QUEUE": "events", "EMAIL_BACKEND": LOCMEM}
    with transaction.atomic(using="home"):
        send(0)
    advance("1h")
    add_worker(connections["home"].connection, "of another queue")

    output = StringIO()
    with pytest.raises(SystemExit):
        call_command("pgjobs_health", "--shard=home", "--json", stdout=output)
    assert "events" in str(json.loads(output.getvalue())["problems"])

    run_jobs()
    assert len(mailoutbox) == 1


def test_silent_mail_outlasts_a_commit_hook_that_raises():
    @transaction.atomic(using="eu")
    def place_order():
        transaction.on_commit(lambda: 1 / 0, using="eu")
        send(AT_HOME)
        send(0)

    with pytest.raises(ZeroDivisionError):
        place_order()

    jobs = ActiveJob.objects.using("eu").order_by("id")
    assert [job.tenant_id for job in jobs] == [AT_HOME, 0]


def test_a_savepoint_undoes_its_mail():
    with transaction.atomic(using="eu"):
        send(AT_HOME)
        with transaction.atomic(using="eu"):
            send(AT_HOME)
            transaction.set_rollback(True, using="eu")

    assert counts() == (0, 1)


@pytest.mark.parametrize(("end", "count"), [(transaction.commit, 1), (transaction.rollback, 0)])
def test_silent_mail_follows_a_manual_transaction(end, count):
    transaction.set_autocommit(False, using="eu")
    try:
        send(AT_HOME)
    finally:
        end(using="eu")
        transaction.set_autocommit(True, using="eu")

    assert counts() == (0, count)


def test_a_silenced_error_leaves_the_transaction_usable(caplog):
    with transaction.atomic(using="eu"), connections["eu"].cursor() as cursor:
        cursor.execute("SET TRANSACTION READ ONLY")

        assert send(ABROAD) == 0
        assert counts() == (0, 0)
    assert "read-only" in caplog.text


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


def test_the_check_states_the_cost_of_both_remedies(warnings_with):
    (hint,) = warnings_with(layout(ABROAD, **BY_REQUEST), "home")

    pinning, atomic_requests = hint.split(" Or ")
    assert "refused" in pinning
    assert "outage" in atomic_requests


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


@contextmanager
def without_autocommit(alias):
    """Reconnect as with ``AUTOCOMMIT = False``, and discard what the block doesn't commit."""
    connections[alias].close()
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(connections.settings[alias], "AUTOCOMMIT", False)
        try:
            yield
        finally:
            connections[alias].close()


class TestWithoutAutocommit:
    @pytest.mark.parametrize("commits", [True, False])
    def test_a_caller_that_has_only_read_need_not_commit(self, commits):
        with without_autocommit("eu"):
            ActiveJob.objects.using("eu").count()
            assert send(AT_HOME) == 1
            if commits:
                transaction.commit(using="eu")

        assert counts() == (1, 0)

    @pytest.mark.parametrize("commits", [True, False])
    def test_silent_mail_shares_the_fate_of_the_callers_writes(self, commits):
        with without_autocommit("eu"):
            noop.using(tenant=ABROAD).enqueue()
            assert send(AT_HOME) == 1
            if commits:
                transaction.commit(using="eu")

        assert sum(counts()) == (2 if commits else 0)

    def test_it_joins_a_reader_if_its_own_shard_would_not_commit_it(self):
        with without_autocommit("home"), without_autocommit("eu"):
            ActiveJob.objects.using("eu").count()
            assert send(AT_HOME) == 1
            transaction.commit(using="eu")

        assert counts() == (0, 1)
