"""Code that uses the django-tasks backport gets its exceptions and signals on any Django."""

from __future__ import annotations

import pickle
from queue import SimpleQueue

import pytest
from asgiref.sync import async_to_sync
from django_tasks import exceptions, signals

from django_pgjobs.adapters import compat
from tests.app.tasks import echo as second
from tests.app.tasks import echo_of_backport as first

pytestmark = pytest.mark.quick


@pytest.mark.django_db
@pytest.mark.parametrize(
    ("name", "call"),
    [
        ("TaskResultDoesNotExist", lambda: first.get_result("0")),
        ("TaskResultDoesNotExist", lambda: first.get_backend().get_result("x")),
        ("TaskResultMismatch", lambda: first.get_result(second.enqueue().id)),
        ("TaskResultMismatch", lambda: async_to_sync(first.aget_result)(second.enqueue().id)),
        ("InvalidTaskError", lambda: first.using(priority=1000)),
        ("InvalidTaskBackendError", lambda: first.using(backend="unknown")),
    ],
    ids=["task", "backend", "mismatch", "async mismatch", "priority", "alias"],
)
def test_the_backports_exceptions_are_raised(name, call):
    with pytest.raises(getattr(exceptions, name)):
        call()


def test_an_exception_is_still_djangos_and_can_be_pickled():
    with pytest.raises(compat.InvalidTask) as caught:
        first.using(priority=1000)

    assert pickle.loads(pickle.dumps(caught.value)).args == caught.value.args  # noqa: S301


@pytest.mark.parametrize("framework", [signals, compat])
def test_each_signal_is_sent_once(worker, framework):
    expected = [framework.task_enqueued, framework.task_started, framework.task_finished]
    sent = SimpleQueue()

    def receive(signal, **named):
        sent.put(signal)

    for signal in expected:
        signal.connect(receive)

    first.enqueue()

    assert [sent.get(timeout=30) for _ in expected] == expected
