"""Payment jobs for tests to supersede."""

from __future__ import annotations

from contextlib import suppress
from datetime import timedelta

import pytest
from django.db import transaction

from django_pgjobs import JobContext
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import advance, run_jobs

DAY = timedelta(days=1)


@pytest.fixture
def done():
    return []


@pytest.fixture
def pay(declare, done):
    """Return a payment that fails for a negative amount."""

    @declare()
    def alert(employee: int):
        done.append("hook")

    @declare(unique_by="employee", backoff=DAY, on_failure=alert)
    def pay(employee: int, amount: int = 0):
        if amount < 0:
            raise ValueError(amount)
        done.append(amount)
        return amount

    return pay


@pytest.fixture
def note(declare, done):
    @declare()
    def note(context: JobContext, text: str):
        done.append((text, [parent.result for parent in context.parents if parent.result]))

    return note


def drain():
    for _ in range(2):
        run_jobs(raise_errors=False)
        advance(3 * DAY)
    assert not ActiveJob.objects.exists()


def die_after_commit(function):
    """Call a function in a transaction whose commit hooks never run."""
    with suppress(ZeroDivisionError), transaction.atomic():
        transaction.on_commit(lambda: 1 / 0)
        result = function()
    return result
