"""A handle reads and follows the output of its job."""

from __future__ import annotations

import threading

import pytest
from asgiref.sync import async_to_sync
from django.db import OperationalError, ProgrammingError, connection
from django.db.backends.signals import connection_created
from django.db.transaction import TransactionManagementError

from django_pgjobs import JobContext, get_job
from django_pgjobs.models import ActiveJob
from django_pgjobs.producer.handles import following
from django_pgjobs.producer.handles.output import Position, find_output, parse_position
from django_pgjobs.testing import run_jobs
from tests.app.jobs import noop
from tests.factories import cancelled_job, dead_job, pending_job
from tests.fixtures.database import TIMEOUT
from tests.store.rows import OTHER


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
    assert next(following.follow_in_request(job.id, position, 0)).text == "Ada"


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


@pytest.fixture
def no_pauses(tables, monkeypatch):
    """Let followers poll without pauses and yield every read."""
    for name in ("POLL_EVERY", "_RECONNECT_EVERY", "_YIELD_AT_LEAST_EVERY"):
        monkeypatch.setattr(following, name, 0)
    yield
    for thread in threading.enumerate():
        if thread.name == "pgjobs-output":
            thread.join(TIMEOUT)


def failing_with(error):
    def fail(*arguments):
        raise error

    return connection.execute_wrapper(fail)


def test_a_follower_waits_only_through_an_outage_after_its_first_read(no_pauses, greet):
    job = greet.enqueue()
    run_jobs()
    with failing_with(OperationalError), pytest.raises(OperationalError):
        next(job.follow_output())
    outputs = job.follow_output("null")
    first = next(outputs)

    connection.connection.close()
    during = next(outputs)

    assert (during.text, during.is_restart, during.position) == ("", False, first.position)
    ActiveJob.objects.update(status="pending")
    assert next(outputs).status == "pending"
    with failing_with(ProgrammingError), pytest.raises(ProgrammingError):
        next(outputs)


def test_followers_outlast_the_loss_of_their_shared_connection(no_pauses, on_signal):
    def disconnect(connection, **kwargs):
        if threading.current_thread().name == "pgjobs-output":
            connection.connection.close()

    async def follow():
        outputs = job.afollow_output()
        statuses = [(await anext(outputs)).status for _ in range(2)]
        await outputs.aclose()
        return statuses

    job = noop.enqueue()
    on_signal(connection_created, disconnect)
    outputs = following.follow_in_request(job.id, None, "1h")

    assert [next(outputs).status for _ in range(2)] == async_to_sync(follow)() == ["pending"] * 2


def test_a_follower_yields_new_text_and_restarts_without_a_new_status(
    no_pauses, greet, monkeypatch
):
    monkeypatch.setattr(following, "_YIELD_AT_LEAST_EVERY", 3600)
    job = greet.enqueue()
    outputs = job.follow_output(timeout=TIMEOUT)
    next(outputs)

    run_jobs()
    ActiveJob.objects.update(status="pending")
    assert next(outputs).text == "Hello, "

    with connection.cursor() as cursor:
        cursor.execute("DELETE FROM pgjobs_output; UPDATE jobs_active SET claims = 2")
    assert next(outputs).is_restart


def test_every_follower_stops_at_its_timeout(no_pauses):
    job = noop.enqueue()

    async def follow():
        outputs = job.afollow_output(timeout=0)
        await anext(outputs)
        return await anext(outputs, None)

    assert async_to_sync(follow)() is None
    for outputs in (job.follow_output(timeout=0), following.follow_in_request(job.id, None, 0)):
        next(outputs)
        assert next(outputs, None) is None


def test_an_async_follower_refreshes_the_handle_too(db):
    job = get_job(noop.enqueue().id)
    get_job(job.id).cancel()

    async def follow():
        return [output.status async for output in job.afollow_output()]

    assert async_to_sync(follow)() == [job.status] == ["cancelled"]


def test_each_reader_of_one_poll_gets_its_own_text(greeting):
    job, position = greeting
    readers = [(one, Position()) for one in (OTHER, job.id, pending_job().id, job.id)]

    missing, *found = find_output([*readers, (job.id, parse_position(position))])

    assert missing is None
    assert [one.text for one in found] == ["Hello, Ada", "", "Hello, Ada", "Ada"]


def test_the_output_of_an_unsuccessful_job_is_finished(db):
    assert all(get_job(job.id).read_output().is_finished for job in (dead_job(), cancelled_job()))


def test_a_position_restarts_only_if_the_job_never_had_it(db):
    job = noop.enqueue()
    restarts = {
        "": False,
        "0-0-0-1": False,
        "1-0-0-0": True,
        "0-0-0-0x": True,
        f"0-{2**31}-0-0": True,
    }

    assert {one: job.read_output(one).is_restart for one in restarts} == restarts
    assert job.read_output("0-0-0-1").is_cut
    with pytest.raises(TypeError, match="position"):
        job.read_output(0)
