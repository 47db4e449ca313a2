"""The fixture that comes with the package."""

from __future__ import annotations

import pytest
from django.db import connection

from tests.app.jobs import noop


def test_the_fixture_returns_the_helpers_and_allows_database_access(pgjobs):
    noop.enqueue()

    pgjobs.assert_enqueued(noop)
    assert len(pgjobs.run_jobs()) == 1
    assert connection.in_atomic_block


@pytest.mark.django_db(transaction=True)
def test_the_fixture_leaves_a_test_that_commits_as_it_is(pgjobs):
    assert not connection.in_atomic_block
