"""kombu's calls on a queue of tasks."""

from __future__ import annotations

import pickle
from datetime import timedelta

import pytest
from celery.utils.nodenames import worker_direct
from django.core.exceptions import ImproperlyConfigured
from django.utils import timezone
from kombu import Exchange, Queue

from django_pgjobs.models import ActiveJob, JobWorker

from . import tasks

pytestmark = pytest.mark.django_db


@pytest.fixture
def channel(app):
    """Return a channel, with one task waiting in the queue "mail"."""
    tasks.add.apply_async((1, 2), queue=Queue("mail"))
    with app.connection() as connection:
        yield connection.default_channel


def is_waiting():
    return ActiveJob.objects.filter(queue_name="mail").exists()


def test_every_way_to_ask_gives_the_length(channel):
    assert tuple(channel.queue_declare("mail")) == ("mail", 1, 0)
    assert Queue("mail")(channel).queue_declare().message_count == channel._size("mail") == 1


def test_a_declaration_behaves_like_a_named_tuple(channel):
    declared, expected = channel.queue_declare("mail"), channel.queue_declare("mail", passive=True)

    assert declared == expected == declared == channel.queue_declare("mail") == ("mail", 1, 0)
    assert isinstance(declared, type(expected))
    assert declared._replace(message_count=2) > declared
    assert (declared[1:], declared._asdict()) == ((1, 0), expected._asdict())
    for function in (hash, repr, len):
        assert function(declared) == function(expected)
    assert pickle.loads(pickle.dumps(declared)) == expected  # noqa: S301


def test_a_sender_declares_without_counting(channel, django_assert_num_queries):
    with django_assert_num_queries(0):
        Queue("mail")(channel).declare()
        assert Queue()(channel).declare()


def test_a_waiting_task_cannot_be_taken(channel):
    assert channel.basic_get("empty") is None
    with pytest.raises(ImproperlyConfigured, match="mail"):
        channel.basic_get("mail")


def test_deleting_a_queue_cancels_its_tasks_unless_a_condition_fails(channel):
    now = timezone.now()
    JobWorker.objects.create(
        worker_id="a", pid=1, queues=["mail"], concurrency=1, started_at=now, heartbeat_at=now
    )
    channel.queue_delete("mail", if_empty=True)
    channel.queue_delete("mail", if_unused=True)
    assert is_waiting()

    JobWorker.objects.update(heartbeat_at=now - timedelta(days=1))
    channel.queue_delete("mail", if_unused=True)

    assert not is_waiting()


def test_a_broadcast_queue_has_no_jobs_to_purge(channel):
    queue = Queue("mail", Exchange("everyone", "fanout"))(channel)
    queue.declare()

    queue.purge()
    queue.delete()

    assert is_waiting()


def test_a_workers_own_queue_is_counted_and_purged(channel):
    queue = worker_direct("one@here")
    tasks.add.apply_async((1, 2), queue=queue)

    assert channel.queue_declare(queue.name, passive=True).message_count == 1
    assert channel.queue_purge(queue.name) == 1
