"""The project's own tests, for ``manage.py test``."""

from __future__ import annotations

from datetime import timedelta

from django.core.cache import cache
from django.test import TestCase, TransactionTestCase

from django_pgjobs import get_job
from django_pgjobs.testing import advance, assert_enqueued, run_jobs

from .jobs import SHIPPING


class Orders:
    databases = "__all__"

    def test_orders_are_shipped(self):
        cache.clear()
        for way, job in SHIPPING.items():
            placed = self.client.post(f"/order/{way}/").json()
            assert_enqueued(job, order_id=placed["order"])
            assert get_job(placed["job"]).status == "pending"

            run_jobs()
            advance(timedelta(minutes=1))
            run_jobs()

            assert get_job(placed["job"]).result == "Shipped"


class InTransaction(Orders, TestCase):
    pass


class WithCommits(Orders, TransactionTestCase):
    pass
