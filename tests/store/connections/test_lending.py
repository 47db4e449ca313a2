"""Threads that borrow another thread's session."""

from __future__ import annotations

from contextlib import ExitStack, closing

import psycopg
import pytest

from django_pgjobs.store.connections.lending import borrow_instead_of, lending
from django_pgjobs.store.connections.sessions import Session
from tests.fixtures.workers import PATIENCE

pytestmark = pytest.mark.usefixtures("tables")


@pytest.fixture
def own():
    with closing(Session("default", "own")) as session:
        yield session


def ask(own, query="SHOW application_name"):
    with borrow_instead_of(own) as connection:
        return connection.execute(query).fetchone()[0]


def test_a_borrower_has_its_own_connection_only_without_an_offer(own, background):
    before = own.connection

    with lending(lent := Session("default", "lent")):
        offered = lent.connection
        assert ask(own) == background(ask, own).result(PATIENCE) == "lent"

    assert (before.closed, offered.closed) == (True, True)
    assert ask(own) == "own"


def test_a_session_of_another_database_is_not_borrowed(own):
    with lending(Session("elsewhere", "lent")):
        assert ask(own) == "own"


def test_a_busy_lender_does_not_hold_up_the_borrower(own, background, monkeypatch):
    monkeypatch.setattr("django_pgjobs.store.connections.lending._LONGEST_WAIT", 0.001)
    with lending(lent := Session("default", "lent")), lent.lock:
        assert background(ask, own).result(PATIENCE) == "own"


def test_a_borrower_replaces_a_connection_that_has_become_read_only(own):
    write = "WITH gone AS (DELETE FROM maintenance_leader) SELECT true"
    with lending(lent := Session("default", "lent")):
        lent.connection.execute("SET default_transaction_read_only = on")

        with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
            ask(own, write)

        assert ask(own, write)


def test_the_end_of_an_offer_leaves_a_newer_one(own):
    with ExitStack() as older:
        older.enter_context(lending(Session("default", "older")))
        with lending(Session("default", "newer")):
            older.close()

            assert ask(own) == "newer"
