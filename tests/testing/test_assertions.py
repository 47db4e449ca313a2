"""Assertions about enqueued jobs, and their failure messages."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from decimal import Decimal

import pytest
from django.db import connection, transaction
from django.utils import timezone

from django_pgjobs import enqueue_batch, enqueue_many
from django_pgjobs.exceptions import InvalidPayload, UnknownJob
from django_pgjobs.testing import assert_enqueued, assert_not_enqueued, enqueued
from tests import factories
from tests.app.jobs import add, collect, echo, noop, send

pytestmark = [pytest.mark.quick, pytest.mark.django_db]


def message(*args, check=assert_enqueued, **kwargs):
    """Return the message of a failing assertion."""
    with pytest.raises(AssertionError) as caught:
        check(*args, **kwargs)
    return str(caught.value)


def test_arguments_are_returned_as_they_were_enqueued():
    echo.enqueue(Decimal("1.50"))
    noop.enqueue()
    echo.enqueue(value=[datetime(2026, 1, 1, tzinfo=UTC), {"$odd": 1}])

    assert enqueued(echo) == [
        {"value": Decimal("1.50")},
        {"value": [datetime(2026, 1, 1, tzinfo=UTC), {"$odd": 1}]},
    ]
    assert enqueued("tests.noop") == [{}]
    assert enqueued(add) == []


def test_finished_jobs_are_not_enqueued():
    factories.completed_job()

    assert enqueued(noop) == []
    assert_not_enqueued()


def test_options_select():
    echo.using(queue="one").enqueue(1)
    echo.using(queue="two").enqueue(2)

    assert enqueued(echo.using(queue="two")) == [{"value": 2}]


def test_some_of_the_arguments_are_enough():
    add.enqueue(1, right=2)

    assert_enqueued(add)
    assert_enqueued(add, 1)
    assert_enqueued(add, right=2)
    assert_enqueued("tests.add", 1, 2)
    assert_not_enqueued(add, 2)
    assert_not_enqueued(add, 1, right=1)


def test_free_names_of_arguments_are_matched_too():
    collect.enqueue(colour="red")

    assert_enqueued(collect, colour="red")
    assert_not_enqueued(collect, size=None)


@pytest.mark.parametrize(
    "options",
    [
        {"queue": "other"},
        {"priority": 7},
        {"max_attempts": 9},
        {"tenant": 3},
        {"unique_key": "once"},
        {"delay": timedelta(days=1)},
        {"at": datetime(2030, 1, 1, tzinfo=UTC)},
        {"expires": timedelta(hours=1)},
        {"expires": datetime(2030, 1, 1, tzinfo=UTC)},
        {"tags": ["order", "paid"]},
    ],
    ids=str,
)
def test_options_are_expected_as_they_are_given(options):
    noop.enqueue()
    assert_not_enqueued(noop.using(**options))

    enqueue_many([noop.using(**options).prepare()])
    noop.using(**options).enqueue()

    assert_enqueued(noop.using(**options))
    assert len(enqueued(noop.using(**options))) == (1 if "unique_key" in options else 2)


def test_one_of_several_tags_is_enough():
    noop.using(tags=["order", "paid"]).enqueue()

    assert_enqueued(noop.using(tags=["paid"]))


def test_what_was_rolled_back_is_not_enqueued():
    with transaction.atomic():
        noop.enqueue()
        transaction.set_rollback(True)

    assert_not_enqueued(noop)


def test_a_message_lists_what_is_enqueued_instead():
    add.enqueue(1)
    send.using(tenant=3, delay=timedelta(hours=1), tags=["order"]).enqueue("ann@example.com")
    noop.using(queue="low", priority=-1, unique_key="once").enqueue()

    first, *listed = message(add.using(queue="sums"), 2).splitlines()

    assert "tests.add.using(queue='sums').enqueue(left=2)" in first
    assert listed == [
        "  tests.add.enqueue(left=1)",
        "  tests.send.using(tenant=3, delay=datetime.timedelta(seconds=3600), tags=['order'])"
        ".enqueue(address='ann@example.com')",
        "  tests.noop.using(queue='low', priority=-1, unique_key='once').enqueue()",
    ]


def test_a_message_lists_nothing_if_nothing_is_enqueued():
    (line,) = message(noop).splitlines()

    assert "tests.noop.enqueue()" in line


def test_a_message_does_not_list_thousands():
    enqueue_many([noop.prepare() for _ in range(30)])

    assert message(add).endswith("\n  tests.noop.enqueue()\n  …")
    assert message(add).count("\n") == 21


def test_a_message_lists_what_should_not_be():
    add.enqueue(1)

    first, listed = message(add, 1, check=assert_not_enqueued).splitlines()

    assert "tests.add.enqueue(left=1)" in first
    assert listed == "  tests.add.enqueue(left=1)"
    assert message(check=assert_not_enqueued).splitlines()[1:] == [listed]


def test_a_message_mentions_pending_on_commit_callbacks():
    transaction.on_commit(noop.enqueue)

    assert "transaction.on_commit()" in message(noop)
    connection.run_on_commit.clear()


def test_a_misspelled_argument_is_an_error():
    with pytest.raises(InvalidPayload, match="'lefd'"):
        assert_not_enqueued(add, lefd=1)


def test_an_unknown_job_is_an_error():
    with pytest.raises(UnknownJob, match=r"'tests\.noop'"):
        enqueued("tests.nop")
    with pytest.raises(TypeError, match=r"@job.*function now"):
        assert_enqueued(timezone.now)


def test_a_job_whose_code_is_gone_is_listed(settings):
    settings.PGJOBS = {"DEFAULT_MAX_ATTEMPTS": 3}
    factories.pending_job(job_name="old.job", payload={"order_id": 1})

    assert message(noop).endswith("\n  old.job.using(queue='default').enqueue(order_id=1)")


@pytest.mark.parametrize(
    "option", ["tenant", "group", "batch", "after", "after_ended", "after_failed"]
)
def test_every_expected_option_is_checked(option):
    batch = enqueue_batch([echo.prepare(1)])
    wanted = noop.using(**{option: {"tenant": 0, "group": "ledger"}.get(option, batch)})

    noop.using(tenant=7).enqueue()
    assert_not_enqueued(wanted)

    wanted.enqueue()
    assert_enqueued(wanted)
