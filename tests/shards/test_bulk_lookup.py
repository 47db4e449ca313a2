"""Many handles in one lookup, with and without shards."""

from __future__ import annotations

from datetime import timedelta

import pytest
from asgiref.sync import async_to_sync
from django.db.models import F

from django_pgjobs import aget_jobs, get_job, get_jobs
from django_pgjobs.exceptions import ShardUnavailable
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.testing import advance, run_jobs
from tests.app.jobs import Broken, fail_once, noop

from .conftest import ABROAD, AT_HOME, down

pytestmark = pytest.mark.django_db


def facts(job):
    return job.id, job.name, job.status, job.progress, job.result, job.error


def test_a_few_queries_read_what_get_job_reads(declare, django_assert_num_queries):
    @declare
    def tries(context, fails):
        if fails:
            raise Broken(f"{context.id}, attempt {context.attempt}")
        return context.id

    jobs = [tries.using(max_attempts=n).enqueue(fails) for n in (1, 2, 5, 5) for fails in (1, 0)]
    for _ in range(2):
        advance("1 day")
        run_jobs(raise_errors=False)
    assert jobs[0].redrive()
    CompletedJob.objects.filter(pk=jobs[1].id).update(
        completed_at=F("completed_at") - timedelta(9)
    )
    ids = [job.id for job in reversed([*jobs, noop.enqueue()])]
    expected = [facts(get_job(one)) for one in ids]

    with django_assert_num_queries(5):
        assert [facts(job) for job in get_jobs(ids).values()] == expected


def test_an_error_is_found_after_the_clock_was_set_back():
    job = fail_once.enqueue()
    run_jobs(raise_errors=False)
    error = job.error
    ActiveJob.objects.update(created_at=F("created_at") + timedelta(hours=1))

    assert error
    assert get_jobs([job.id])[job.id].error == error


def test_unknown_and_invalid_ids_are_left_out():
    job = noop.enqueue()
    ids = [None, "x", -1, 2**70, str(job.id), *range(job.id, job.id + 2500)]

    assert list(async_to_sync(aget_jobs)(iter(ids))) == [job.id]
    assert get_jobs([]) == {}
    with pytest.raises(TypeError):
        get_jobs("12")


def test_only_the_shards_with_the_jobs_must_be_up(shards):
    ids = [noop.using(tenant=one).enqueue().id for one in (ABROAD, AT_HOME)]
    run_jobs()

    assert [job.tenant_id for job in get_jobs(ids).values()] == [ABROAD, AT_HOME]
    with down("eu"):
        assert list(get_jobs(ids[1:])) == ids[1:]
        with pytest.raises(ShardUnavailable):
            get_jobs(ids)
