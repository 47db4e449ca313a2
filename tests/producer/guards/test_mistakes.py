"""The message for a common mistake names its fix."""

from __future__ import annotations

import asyncio
import re

import pytest
from django.core.exceptions import SynchronousOnlyOperation

from django_pgjobs import EnqueuedJob, enqueue, enqueue_batch, enqueue_many, get_job
from django_pgjobs.exceptions import InvalidPayload
from django_pgjobs.testing import enqueued, run_jobs
from tests.app.jobs import noop
from tests.app.tasks import echo

handle = EnqueuedJob(1, noop.name, created=False)


@pytest.mark.parametrize("method", [noop.enqueue, noop.prepare])
@pytest.mark.parametrize(
    ("given", "option"),
    [("delay", "delay"), ("queue", "queue"), ("countdown", "delay"), ("eta", "at")],
)
def test_an_option_that_is_passed_as_an_argument_points_to_using(method, given, option):
    with pytest.raises(InvalidPayload, match=rf"{given}.*using\({option}="):
        method(**{given: 60})


def test_an_argument_that_the_handler_takes_is_not_called_an_option(declare):
    @declare()
    def named(order: int, delay: int): ...

    @declare()
    def flexible(order: int, **others): ...

    for one in (named, flexible):
        with pytest.raises(InvalidPayload) as raised:
            one.prepare(delay=60)
        assert "using" not in str(raised.value)


@pytest.mark.parametrize(
    ("call", "fix"),
    [
        (noop.enqueue, "aenqueue"),
        (lambda: echo.enqueue(1), "aenqueue"),
        (lambda: enqueue(noop.name), "sync_to_async(enqueue)"),
        (lambda: enqueue_many([noop.prepare()]), "sync_to_async(enqueue_many)"),
        (lambda: enqueue_batch([]), "sync_to_async(enqueue_batch)"),
        (noop.using(unique_key="k").find, "afind"),
        (lambda: get_job(1), "aget_job"),
        (lambda: handle.status, "arefresh"),
        (lambda: handle.wait(1), "async_wait"),
        (lambda: handle.send("approval"), "asend"),
        (handle.cancel, "acancel"),
    ],
)
def test_a_call_from_async_code_names_its_alternative(db, call, fix):
    async def view():
        call()

    with pytest.raises(SynchronousOnlyOperation) as raised:
        asyncio.run(view())

    assert re.findall(r"await (\S+)\(\)", str(raised.value)) == [fix]


@pytest.mark.parametrize("is_bulk", [False, True])
@pytest.mark.parametrize("period", [None, "1h"])
def test_a_job_that_absorbs_its_own_next_run_warns(db, declare, caplog, *, period, is_bulk):
    @declare(unique_by=[], unique_for=period)
    def poll():
        again = poll.using(delay="1h") if period else poll
        enqueue_many([again.prepare()] * 2) if is_bulk else again.enqueue()

    job = poll.enqueue()
    run_jobs()

    (warning,) = (message for message in caplog.messages if "Snooze" in message)
    assert str(job.id) in warning
    assert ("replace=True" in warning) == (period is None)


@pytest.mark.parametrize(
    ("options", "left"),
    [
        ({"replace": True}, 1),
        ({"replace": True, "if_started": "skip"}, 0),
        ({"unique_key": "k"}, 1),
    ],
)
def test_an_enqueue_that_does_what_it_asks_for_does_not_warn(db, declare, caplog, options, left):
    @declare(unique_by=[])
    def poll():
        for _ in range(2):
            poll.using(delay="1h", **options).enqueue()

    poll.enqueue()
    run_jobs()

    assert len(enqueued(poll)) == left
    assert "Snooze" not in caplog.text
