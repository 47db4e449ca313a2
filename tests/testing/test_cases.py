"""The test helpers in Django's own test case classes."""

from __future__ import annotations

import pytest
from django.contrib.auth.models import Group
from django.test import SimpleTestCase, TestCase, TransactionTestCase
from django.test.testcases import DatabaseOperationForbidden

from django_pgjobs import job
from django_pgjobs.testing import assert_enqueued, enqueued, run_jobs


@job(name="tests.make_group")
def make_group(name: str) -> None:
    """Write to the database."""
    Group.objects.create(name=name)


class InATransaction(TestCase):
    """A job enqueued in setUpTestData exists in every test."""

    @classmethod
    def setUpTestData(cls):
        make_group.enqueue("shared")

    def test_jobs_run(self):
        run_jobs()

        assert Group.objects.get().name == "shared"
        assert enqueued(make_group) == []

    def test_jobs_run_again_in_the_next_test(self):
        assert_enqueued(make_group, "shared")
        with self.assertNumQueries(1):
            run_jobs()

    async def test_jobs_run_from_a_coroutine(self):
        from asgiref.sync import sync_to_async

        await make_group.aenqueue("other")

        await sync_to_async(run_jobs)()

        assert await Group.objects.acount() == 2


class Committing(TransactionTestCase):
    """Nothing is rolled back."""

    def test_jobs_run(self):
        make_group.enqueue("one")

        run_jobs()

        assert Group.objects.get().name == "one"


class WithoutDatabase(SimpleTestCase):
    """Django forbids queries."""

    def test_the_database_stays_forbidden(self):
        with pytest.raises(DatabaseOperationForbidden):
            run_jobs()
