"""Messages: their keys, and their race with the timeout of a wait."""

from __future__ import annotations

import pytest

from django_pgjobs import JobContext, Message, operations
from django_pgjobs.exceptions import InvalidPayload, OperationError
from django_pgjobs.models import ActiveJob
from django_pgjobs.store.steps.messages import insert_message
from django_pgjobs.testing import run_jobs
from tests.app.jobs import noop


@pytest.mark.parametrize("on", [["other", "stop"], None])
@pytest.mark.parametrize("stored_as", ["stop", "stop#2"])
@pytest.mark.parametrize("commits", [True, False])
def test_a_timeout_waits_for_an_accepted_message(
    tables, connect, declare, *, on, stored_as, commits
):
    received = []

    @declare
    def handler(context: JobContext) -> None:
        received.append(context.receive("stop", on=on, timeout=0))

    job, sender = handler.enqueue(), connect(autocommit=False)
    assert insert_message(sender, job.id, stored_as, "1", topic="stop")
    run_jobs(max_jobs=1)
    assert not received

    sender.commit() if commits else sender.rollback()
    ActiveJob.objects.update(status="pending")
    run_jobs()

    assert received == [Message(True, 1) if commits else Message(False)]


@pytest.fixture(params=["operator", "handle"])
def send(request):
    def by_handle(job, *arguments, **options):
        return job.send(*arguments, **options)

    return by_handle if request.param == "handle" else operations.send_message


@pytest.mark.parametrize(
    ("first", "second", "is_accepted"),
    [(1, 2, True), (1, "1", False), (None, 1, True), (None, None, False)],
)
def test_the_first_message_with_a_name_and_key_wins(db, send, first, second, is_accepted):
    job = noop.enqueue()
    job.send("item", key=first)

    assert send(job, "item", key=second) is is_accepted


@pytest.mark.parametrize("key", ["", True, 1.5])
def test_an_invalid_key_is_refused(db, send, key):
    with pytest.raises((InvalidPayload, OperationError), match=repr(key)):
        send(noop.enqueue(), "item", key=key)
