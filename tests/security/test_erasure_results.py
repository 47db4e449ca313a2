"""An erasure by argument finds the fields of returned objects, and the copies of those."""

from __future__ import annotations

from dataclasses import dataclass

import pytest

from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.models import CompletedJob
from django_pgjobs.models.internal import BatchOutcome
from django_pgjobs.models.steps import JobStep
from django_pgjobs.operations import Person, erase
from django_pgjobs.testing import run_jobs

pytestmark = pytest.mark.django_db

EMPLOYEE = Person(arguments={"employee_id": 42})


@dataclass
class Payment:
    employee_id: int


@dataclass
class Slip:
    id: int
    payment: Payment


@pytest.fixture(params=[False, True], ids=["plain", "encrypted"])
def jobs(request, settings, declare):
    """Return a job that has returned a slip, and a workflow that has waited for it."""
    settings.PGJOBS = settings.PGJOBS | {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": request.param}

    @declare
    def pay() -> Slip:
        return Slip(7, Payment(42))

    @declare
    def workflow(context):
        context.wait_for_job("pay", child.id)

    child = pay.enqueue()
    parent = workflow.enqueue()
    run_jobs()
    assert JobStep.objects.get().result
    return child, parent


def test_the_result_and_its_record_are_erased(jobs):
    done = erase(EMPLOYEE)

    assert (done.jobs, done.uncertain) == (1, [])
    assert "erased" in str(CompletedJob.objects.get(id=jobs[0].id).result)
    assert JobStep.objects.get().result is None


def test_the_result_of_another_person_stays(jobs):
    done = erase(Person(arguments={"employee_id": 7}))

    assert (done.jobs, done.uncertain) == (0, [])


def test_a_generic_field_is_doubtful(jobs):
    done = erase(Person(arguments={"id": 7}))

    assert (done.jobs, done.uncertain) == (0, [f"job {job.id}" for job in jobs])


def test_the_copies_from_a_deleted_job_are_doubtful(jobs):
    child, parent = jobs
    rows = CompletedJob.objects.filter(id=child.id)
    result = rows.get().result
    BatchOutcome.objects.create(batch_id=5, job_id=child.id, status="completed", result=result)
    rows.delete()
    done = erase(EMPLOYEE)

    assert (done.jobs, done.uncertain) == (0, ["batch 5", f"job {parent.id}"])
