"""An erasure by tag reaches the children of a job's ``on_failure`` hook."""

from __future__ import annotations

import pytest

from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.operations import Person, erase
from django_pgjobs.testing import run_jobs
from tests.app.jobs import echo

pytestmark = pytest.mark.django_db

CUSTOMER = Person(tag="customer:42")


@pytest.fixture
def charge(declare):
    """Return a job that dies, with a hook that enqueues a reminder."""

    @declare
    def dun(email):
        echo.using(delay="3 days").enqueue(email)

    @declare(max_attempts=1, on_failure=dun)
    def charge(email):
        raise RuntimeError

    # This stores the hook.
    run_jobs()
    return charge


def test_the_child_of_a_hook_is_erased(charge):
    for number in (42, 43):
        charge.using(tags=[f"customer:{number}"]).enqueue(f"c{number}@example.com")
    run_jobs(raise_errors=False)

    done = erase(CUSTOMER)

    assert (done.jobs, done.uncertain) == (3, [])
    assert "c43@" in str(ActiveJob.objects.get().payload)


def test_a_hook_is_erased_after_its_job_was_deleted(charge):
    job = charge.using(tags=[CUSTOMER.tag]).enqueue("c42@example.com")
    job.cancel()
    CompletedJob.objects.filter(pk=job.id).delete()

    assert erase(CUSTOMER).jobs == 1


def test_the_hook_of_a_shared_job_and_its_child_are_only_reported(charge, declare):
    @declare
    def order():
        charge.using(unique_key="office").enqueue("office@example.com")

    order.using(tags=[CUSTOMER.tag]).enqueue()
    run_jobs(raise_errors=False)

    done = erase(CUSTOMER)

    assert (done.jobs, len(done.uncertain)) == (1, 3)


def test_a_hook_is_not_selected_by_the_tag_of_its_job(charge):
    charge.using(tags=[CUSTOMER.tag]).enqueue("c42@example.com").cancel()

    assert "tags" not in ActiveJob.objects.get().meta
