"""An argument that a new ``payload_version`` has renamed is still erased and encrypted."""

from __future__ import annotations

import pytest

from django_pgjobs.definitions.privacy.encryption import encrypted_names, new_key
from django_pgjobs.models import ActiveJob
from django_pgjobs.operations import Person, erase
from django_pgjobs.operations.privacy.reencryption import reencrypt
from django_pgjobs.testing import run_jobs
from tests.factories import completed_job, pending_job

pytestmark = pytest.mark.django_db

ANN = "ann@example.com"


def rename(arguments, version):
    return {"address": arguments["email"], "copy": arguments["copy"]}


def fail(arguments, version):
    raise ValueError


@pytest.fixture
def make(declare):
    def greet(address, copy):
        return address

    return lambda **options: declare(name="greet", payload_version=2, **options)(greet)


def old_job(email, copy="", create=pending_job):
    return create(job_name="greet", payload={"email": email, "copy": copy})


def test_an_erasure_finds_the_argument_under_its_current_name(make):
    make(upcast=rename)
    old_job(ANN)
    old_job(ANN, create=completed_job)
    # The hook of a job that has since been deleted.
    completed_job(payload={"email": ANN, "copy": ""}, meta={"older_job": ["greet", 1]})
    other = old_job("bob@example.com", copy=ANN)

    done = erase(Person(arguments={"address": ANN}))

    assert (done.jobs, done.uncertain) == (3, [])
    assert ActiveJob.objects.get() == other


@pytest.mark.parametrize("upcast", [None, fail])
def test_the_value_under_a_former_name_is_doubtful_without_an_upcast(make, upcast):
    make(upcast=upcast)
    job = old_job(ANN)
    old_job("bob@example.com", copy=ANN)

    done = erase(Person(arguments={"address": ANN}))

    assert (done.jobs, done.uncertain) == (0, [f"job {job.pk}"])


def test_the_value_under_a_former_name_is_encrypted(make, settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}
    make(upcast=rename, encrypt=["address"])
    old_job(ANN)

    reencrypt()

    assert encrypted_names(ActiveJob.objects.get().payload) == {"email"}
    assert [run.result for run in run_jobs()] == [ANN]
