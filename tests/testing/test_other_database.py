"""Jobs in a database of their own are tested as any others."""

from __future__ import annotations

import pytest
from django.contrib.auth.models import Group
from django.db import connections, transaction

from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import advance, enqueued, make_job, run_jobs
from tests.app.jobs import noop


@pytest.fixture
def group_job(declare):
    """Return an atomic job that writes to the default database."""

    @declare(atomic=True)
    def make_group(name: str) -> None:
        Group.objects.create(name=name)

    return make_group


@pytest.mark.slow
def test_jobs_run_in_a_transaction_of_their_database(jobs_alias, group_job):
    with transaction.atomic(using=jobs_alias):
        group_job.enqueue("one")
        make_job(noop, "failed")

        assert enqueued(group_job) == [{"name": "one"}]
        assert len(run_jobs()) == 1
        advance("1h")
        assert len(run_jobs()) == 1
        transaction.set_rollback(True, using=jobs_alias)

    assert not ActiveJob.objects.exists()
    assert Group.objects.get().name == "one"


def test_jobs_run_that_are_committed(jobs_alias, group_job):
    group_job.enqueue("one")

    (run,) = run_jobs()

    assert run.job._state.db == jobs_alias
    assert not connections[jobs_alias].in_atomic_block
