"""The confirmation pages for pausing and resuming a queue."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.maintenance.unblocking.pauses import PauseKeeper
from django_pgjobs.models import AuditEntry, QueueConfig
from tests import factories
from tests.admin.conftest import messages_of, url
from tests.admin.walking import open_form

pytestmark = pytest.mark.django_db


def test_a_queue_is_paused_with_a_reason_and_an_end(client_of):
    client = client_of("pause_queue", "view_queueconfig")
    factories.pending_jobs(2, queue_name="email")
    given = {"queue": "email", "until": "1h", "reason": "Templates are being migrated."}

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
    told = operator.post(
        url("queueconfig", "pause"), {"queue": "emial", "reason": "x"}, follow=True
    )

    assert "No registered job" in page.text
    assert "No registered job" in messages_of(told)[1]


@pytest.mark.parametrize("until", ["2020-01-01", "9999-12-31 23:59", "whenever"])
def test_an_invalid_end_is_refused(operator, until):
    given = {"queue": "email", "until": until, "reason": "Test."}

    assert set(operator.post(url("queueconfig", "pause"), given).context["form"].errors) == {
        "until"
    }


def test_the_end_of_a_pause_is_changed_and_removed(operator):
    factories.PausedQueueFactory(queue_name="email", pause_reason="The bank is closed.")
    page = f"{url('queueconfig', 'change-pause')}?queue=email"
    assert page in operator.get(url("queueconfig", "change", "email")).text
    stale = open_form(operator, page)

    open_form(operator, page).post(operator, until="2090-01-31 09:00")

    queue = QueueConfig.objects.get()
    assert (queue.paused_until.year, queue.pause_reason) == (2090, "The bank is closed.")
    assert "“2090-01-31 09:00:00”" in stale.post(operator, until="2h").text
    open_form(operator, page).post(operator, until="")
    assert QueueConfig.objects.get(paused=True).paused_until is None


def test_changing_a_pause_that_has_ended_pauses_nothing(operator):
    factories.PausedQueueFactory(queue_name="email")
    form = open_form(operator, f"{url('queueconfig', 'change-pause')}?queue=email")
    operator.post(url("queueconfig", "resume"), {"queue": "email"})

    told = operator.post(form.action, form.values | {"until": "2h"}, follow=True)

    assert "is not paused" in messages_of(told)[-1]
    assert not QueueConfig.objects.get().paused


def test_a_queues_row_is_deleted_only_while_it_is_not_paused(operator):
    factories.PausedQueueFactory(queue_name="emial")
    delete = url("queueconfig", "delete", "emial")

    assert operator.post(delete, {"post": "yes"}).status_code == 403
    operator.post(url("queueconfig", "resume"), {"queue": "emial"})
    assert delete in operator.get(url("queueconfig", "change", "emial")).text
    open_form(operator, delete).post(operator)

    assert not QueueConfig.objects.exists()
    assert AuditEntry.objects.latest("pk").act == "delete queue"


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
    given = {"queue": name, "reason": "Test."}

    response = operator.post(url("queueconfig", "pause"), given)
    asked = operator.get(url("queueconfig", "resume"), {"queue": name})

    assert response.context["form"].errors
    assert '<input type="text" name="queue"' in response.text
    assert (response.status_code, asked.status_code) == (200, 200)
    assert not QueueConfig.objects.exists()


def test_pausing_and_resuming_need_the_permission(viewer):
    assert "Pause a queue" not in viewer.get(url("queueconfig")).content.decode()
    for page in ("pause", "change-pause", "resume"):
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
