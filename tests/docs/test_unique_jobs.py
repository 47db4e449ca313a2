"""Each of the first examples in the guide to unique jobs meets the need that it names."""

from __future__ import annotations

from contextvars import Context
from functools import wraps
from types import SimpleNamespace

import pytest

from django_pgjobs.testing import advance, run_jobs

from .blocks import DOCS, blocks_of


@pytest.fixture
def guide(db, declare):
    """Return the guide's jobs. The first to run calls the functions in ``meanwhile``."""
    meanwhile = []

    def job(**options):
        def decorate(function):
            @wraps(function)
            def handler(**arguments):
                while meanwhile:
                    meanwhile.pop()()

            return declare(**options)(handler)

        return decorate

    example = next(blocks_of(DOCS / "guide/unique-jobs.md"))
    names = {"__name__": __name__, "job": job, "meanwhile": meanwhile}
    exec(example.code.removeprefix("from django_pgjobs import job"), names)  # noqa: S102
    return SimpleNamespace(**names)


def test_an_edit_during_a_sync_is_synced_too(guide):
    guide.sync_order.enqueue(order_id=7)
    guide.sync_order.enqueue(order_id=7)
    # In an empty context, the enqueue isn't the handler's own.
    guide.meanwhile.append(lambda: Context().run(guide.sync_order.enqueue, order_id=7))

    for runs in (1, 1, 0):
        advance("6s")
        assert len(run_jobs()) == runs


def test_a_payment_that_is_reported_again_is_credited_once(guide):
    for runs in (1, 0):
        guide.credit_payment.enqueue(payment_id="pay_7")
        assert len(run_jobs()) == runs
        advance("3d")


def test_a_double_click_starts_one_export_and_a_later_click_another(guide):
    for _ in range(2):
        guide.export_orders.enqueue(user_id=7)
        guide.export_orders.enqueue(user_id=7)
        assert len(run_jobs()) == 1
