"""A handle's ``arguments``, ``attempt``, ``uid`` and ``created_at``, and its type."""

from __future__ import annotations

import pickle
from dataclasses import dataclass
from typing import get_args

import pytest
from django.db import connection
from django.test.utils import CaptureQueriesContext

from django_pgjobs import EnqueuedJob, Job, JobContext, JobRequest, get_job
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.exceptions import EncryptionKeyMissing, JobNotFound, UndecodablePayload
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.testing import enqueue_old_version, run_jobs
from tests.app.jobs import noop

pytestmark = pytest.mark.django_db


@dataclass
class Address:
    city: str


@pytest.fixture
def ship(declare, settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}

    @declare(encrypt=True)
    def ship(context: JobContext, to: Address, express: bool = False):
        return context.uid

    return ship


def test_they_are_those_of_the_handler_and_are_cached_until_a_refresh(ship):
    job = ship.enqueue(Address("Oslo"))
    assert (job.arguments, job.attempt) == ({"to": Address("Oslo")}, 0)
    run_jobs()
    assert job.attempt == 0

    job.refresh()

    assert (job.arguments, job.attempt, job.uid) == ({"to": Address("Oslo")}, 1, job.result)
    assert job.created_at == CompletedJob.objects.get().created_at


def test_they_share_one_query_which_the_status_does_not_need(django_assert_num_queries):
    job_id = noop.enqueue().id
    with CaptureQueriesContext(connection) as queries:
        job = get_job(job_id)
    assert not any('"payload"' in query["sql"] for query in queries)

    with django_assert_num_queries(1):
        assert (job.arguments, job.attempt) == ({}, 0)
        assert job.uid
        assert job.created_at


def test_a_pickle_has_no_trace_of_them(ship):
    job = get_job(ship.enqueue(Address("Oslo")).id)
    before = pickle.dumps(job)

    assert job.arguments
    assert pickle.dumps(job) == before
    assert pickle.loads(before).arguments == job.arguments  # noqa: S301


def test_only_the_arguments_need_the_key(ship, settings):
    job = ship.enqueue(Address("Oslo"))
    settings.PGJOBS = {}

    assert job.attempt == 0
    with pytest.raises(EncryptionKeyMissing):
        _ = job.arguments


def test_old_arguments_are_upcast(declare):
    @declare(payload_version=2, upcast=lambda arguments, version: {"new": arguments["old"]})
    def renamed(new): ...

    assert enqueue_old_version(renamed, 1, old=7).arguments == {"new": 7}


def test_erased_arguments_and_a_deleted_job_are_errors():
    erased, deleted = noop.enqueue(), noop.enqueue()
    ActiveJob.objects.update(payload={"$erased": True})
    ActiveJob.objects.filter(pk=deleted.id).delete()

    with pytest.raises(UndecodablePayload, match="erased"):
        _ = erased.arguments
    with pytest.raises(JobNotFound):
        _ = deleted.uid


def test_annotations_work_with_and_without_the_result():
    assert get_args(EnqueuedJob[int]) == (int,)
    assert get_args(JobRequest[...])[0] is ...
    assert get_args(JobRequest[[int]])[0] == (int,)
    assert get_args(Job[..., str]) == (..., str)
