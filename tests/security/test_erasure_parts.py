"""An erasure by argument searches a job's steps, messages, cursor and meta."""

from __future__ import annotations

from functools import partial

import pytest

from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.models.steps import JobMessage, JobStep
from django_pgjobs.operations import Person, erase
from django_pgjobs.operations.privacy.encrypted_values import read_typed_results
from django_pgjobs.operations.privacy.field_search import FieldSearch
from django_pgjobs.operations.privacy.spellings import Spellings
from django_pgjobs.testing import run_jobs
from tests.app.jobs import echo
from tests.factories import completed_job

pytestmark = pytest.mark.django_db

CUSTOMER = Person(arguments={"customer_id": 42})


@pytest.fixture(params=[False, True], ids=["plain", "encrypted"])
def load(request, settings, declare):
    """Return a workflow that loads some customers by their positions, and then sleeps."""
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": request.param}

    @declare
    def load(context, positions, cursor=None):
        for position in positions:
            context.step(f"load {position}", partial(dict, customerId=40 + position))
        if cursor:
            context.save_cursor({"customer_id": 40 + cursor})
        context.sleep("pause", 60)

    return load


def test_a_step_or_a_message_identifies_the_person(load):
    load.enqueue([2])
    load.enqueue([]).send("answer", {"customer_id": 42})
    other = load.enqueue([3])
    other.send("answer", {"order_id": 42})
    run_jobs()

    done = erase(CUSTOMER)

    assert (done.jobs, done.uncertain) == (2, [])
    for model in (JobStep, JobMessage):
        assert set(model.objects.values_list("job_id", flat=True)) == {other.id}


def test_a_job_that_goes_through_many_people_is_doubtful(load):
    jobs = [load.enqueue([1, 2, 3]), load.enqueue([], cursor=2)]
    load.enqueue([], cursor=3)
    run_jobs()

    done = erase(CUSTOMER)

    assert (done.jobs, done.uncertain) == (0, [f"job {job.id}" for job in jobs])


def test_the_meta_identifies_the_person():
    echo.using(meta={"customer_id": 42}).enqueue("a")
    other = echo.using(meta={"customer_id": 43}).enqueue("b")

    assert erase(CUSTOMER).jobs == 1
    assert ActiveJob.objects.get().pk == other.id


def test_only_the_results_with_the_name_are_read():
    jobs = [completed_job(result={name: 42}) for name in ("customerId", "order_id")]
    pattern = FieldSearch([("customer_id", Spellings(42))], Spellings.matches).key_pattern

    read = dict(read_typed_results(CompletedJob.objects.all(), pattern))

    assert list(read) == [jobs[0].pk]
