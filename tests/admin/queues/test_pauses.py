"""The confirmation pages for pausing and resuming a queue."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.maintenance.unblocking.pauses import PauseKeeper
from django_pgjobs.models import AuditEntry, QueueConfig
from tests import factories
from tests.admin.conftest import messages_of, url

pytestmark = pytest.mark.django_db


def test_a_queue_is_paused_with_a_reason_and_an_end(client_of):
    client = client_of("pause_queue", "view_queueconfig")
    factories.pending_jobs(2, queue_name="email")
    given = {"queue": "email", "until": "hour", "reason": "Templates are being migrated."}

    asked = client.get(url("queueconfig", "pause"), {"queue": "email"}).content.decode()
    told = messages_of(client.post(url("queueconfig", "pause"), given, follow=True))

    assert "Pause queue email?" in asked
    assert "No registered job" not in asked
    assert told == ["Queue email is paused."]
    queue = QueueConfig.objects.get()
    assert (queue.paused, queue.paused_by) == (True, client.user.username)
    assert queue.pause_reason == given["reason"]
    assert queue.paused_until - queue.paused_at > timedelta(minutes=59)


def test_a_queue_that_no_job_uses_gets_a_warning(operator):
    page = operator.get(url("queueconfig", "pause"), {"queue": "emial"})

    assert "No registered job" in page.content.decode()


@pytest.mark.slow
def test_the_resume_page_shows_the_reason_for_the_pause(operator):
    factories.PausedQueueFactory(queue_name="email", pause_reason="The bank is closed.")

    asked = operator.get(url("queueconfig", "resume"), {"queue": "email"}).content.decode()
    told = operator.post(url("queueconfig", "resume"), {"queue": "email"}, follow=True)
    again = operator.post(url("queueconfig", "resume"), {"queue": "email"}, follow=True)

    assert "The bank is closed." in asked
    for response, level in ((told, "success"), (again, "warning")):
        (message,) = response.context["messages"]
        assert (message.level_tag, "email" in str(message)) == (level, True)
    assert not QueueConfig.objects.get().paused


@pytest.mark.parametrize("name", ["", "a b", "x" * 64, "<script>", "a\x00b"])
def test_an_invalid_queue_name_cannot_be_paused(operator, name):
    given = {"queue": name, "until": "open", "reason": "Test."}

    response = operator.post(url("queueconfig", "pause"), given)
    asked = operator.get(url("queueconfig", "resume"), {"queue": name})

    assert response.context["form"].errors
    assert (response.status_code, asked.status_code) == (200, 200)
    assert not QueueConfig.objects.exists()


def test_pausing_and_resuming_need_the_permission(viewer):
    assert "Pause a queue" not in viewer.get(url("queueconfig")).content.decode()
    for page in ("pause", "resume"):
        assert viewer.get(url("queueconfig", page)).status_code == 403
        assert viewer.post(url("queueconfig", page), {"queue": "email"}).status_code == 403


def test_maintenance_ends_a_pause_in_time(connection):
    now = factories.server_now()
    for name, until in {"due": now, "later": now + timedelta(hours=1), "open": None}.items():
        factories.PausedQueueFactory(queue_name=name, paused_until=until)

    report = PauseKeeper().run_once(connection, batch_size=1)

    assert report.touched == ["due"]
    paused = QueueConfig.objects.filter(paused=True).values_list("pk", flat=True)
    assert sorted(paused) == ["later", "open"]
    entry = AuditEntry.objects.get()
    assert (entry.actor, entry.act, entry.subject) == ("maintenance", "resume queue", "due")
