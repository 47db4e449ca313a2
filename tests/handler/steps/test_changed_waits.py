"""A deploy changes the messages that a waiting workflow receives."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs import JobContext
from django_pgjobs.store.steps.messages import insert_message
from django_pgjobs.testing import advance, run_jobs


@pytest.fixture(params=[[], ["approve"]], ids=["plain", "on"])
def names(request):
    return list(request.param)


@pytest.fixture
def review(db, declare, names):
    @declare
    def review(context: JobContext) -> str:
        answer = context.receive("review", on=names or None, timeout="3d")
        context.receive("close")
        return answer.name

    return review


@pytest.fixture
def job(review):
    job = review.enqueue()
    run_jobs()
    return job


def test_a_message_with_a_new_name_resumes_the_job(job, names, django_capture_on_commit_callbacks):
    names.append("withdraw")
    with django_capture_on_commit_callbacks(execute=True):
        job.send("withdraw")
    if "approve" in names:
        assert job.status == "pending"
    else:
        run_jobs()
        advance(10)
    run_jobs()

    names.remove("withdraw")
    job.send("close")
    run_jobs()

    assert job.result == "withdraw"


def test_a_message_may_arrive_before_the_new_code(job, names):
    insert_message(connection, job.id, "withdraw", "1")
    advance("30m")
    assert [len(run_jobs() + run_jobs()), len(run_jobs())] == [1, 0]

    names.append("withdraw")
    advance("1h")
    run_jobs()

    assert job.current_wait().name == "close"


def test_a_wait_that_gets_names_does_not_time_out_past_their_message(job, names):
    names.append("withdraw")
    job.send("withdraw")
    job.send("close")
    advance("4d")
    run_jobs()

    assert job.result == "withdraw"


@pytest.mark.usefixtures("tables")
def test_a_locked_job_learns_of_the_message_later(job, names, connect):
    names.append("withdraw")
    other = connect(autocommit=False)
    other.execute("SELECT FROM jobs_active FOR UPDATE")
    job.send("withdraw")
    run_jobs()
    other.rollback()
    run_jobs()
    advance(10)
    run_jobs()

    assert job.current_wait().name == "close"
