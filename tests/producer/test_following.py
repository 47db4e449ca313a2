"""A handle reads and follows the output of its job."""

from __future__ import annotations

import pytest
from asgiref.sync import async_to_sync
from django.db.transaction import TransactionManagementError

from django_pgjobs import JobContext, get_job
from django_pgjobs.producer.handles import following
from django_pgjobs.testing import run_jobs
from tests.app.jobs import noop


@pytest.fixture
def greet(declare):
    @declare
    def greet(context: JobContext) -> None:
        context.step("first", lambda: context.write("Hello, "))
        context.write(context.receive("name").value)

    return greet


@pytest.fixture
def greeting(db, greet):
    """Return a finished job, and the position between its two words."""
    job = greet.enqueue()
    run_jobs()
    position = job.read_output().position
    job.send("name", "Ada")
    run_jobs()
    return job, position


def test_every_reader_continues_after_a_position(greeting):
    job, position = greeting

    async def follow():
        return [output.text async for output in job.afollow_output(position)]

    assert async_to_sync(job.aread_output)(position).text == "Ada"
    assert [output.text for output in job.follow_output(position)] == ["Ada"]
    assert async_to_sync(follow)() == ["Ada"]


def test_a_malformed_position_starts_over(greeting):
    job, _ = greeting

    output = job.read_output("null")

    assert (output.text, output.is_restart) == ("Hello, Ada", True)


def test_following_to_the_end_refreshes_the_handle(db):
    job = get_job(noop.enqueue().id)
    run_jobs()

    list(job.follow_output())

    assert job.status == "completed"


def test_a_read_without_news_keeps_the_position(greeting):
    job, _ = greeting
    position = job.read_output().position

    assert job.read_output(position).position == position


def test_a_follower_gets_each_text_once(tables, greet, monkeypatch):
    monkeypatch.setattr(following, "POLL_EVERY", 0)
    job = greet.enqueue()
    run_jobs()
    outputs = job.follow_output()

    assert next(outputs).text == "Hello, "
    job.send("name", "Ada")
    run_jobs()
    assert [output.text for output in outputs] == ["Ada"]


def test_an_unfinished_job_cannot_be_followed_in_a_transaction(db):
    with pytest.raises(TransactionManagementError):
        next(noop.enqueue().follow_output())
