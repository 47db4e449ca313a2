"""Permissions for pages and actions."""

from __future__ import annotations

import re
from datetime import timedelta

import pytest
from django.contrib import admin
from django.test import Client

from django_pgjobs.models import AuditEntry, QueueConfig
from tests import factories
from tests.admin.conftest import MODELS, VIEW_ALL, url
from tests.admin.rows import ADMINS, every_url, rows

pytestmark = pytest.mark.django_db

PROTOCOL = ("activejob", "completedjob", "jobattempt", "jobworker", "queueconfig", "breaker")
ACTIONS = [
    (name, action)
    for name, page in ADMINS.items()
    for action in [*(page.actions or ()), "delete_selected"]
]
OWN_ACTIONS = [(name, action) for name, action in ACTIONS if action != "delete_selected"]
PERMISSIONS = {
    "pause_schedules": "pause_schedule",
    "resume_schedules": "pause_schedule",
    "run_schedules": "run_schedule",
    "probe_breakers": "manage_breaker",
    "resume_workers": "manage_worker",
}


def post_action(client, model, action, keys, **data):
    """Run an action on rows."""
    data = {"action": action, "_selected_action": keys, "index": 0, **data}
    return client.post(url(model), data, follow=True)


@pytest.mark.slow
def test_anonymous_visitors_are_asked_to_log_in():
    for path in every_url():
        for response in (Client().get(path), Client().post(path, {})):
            assert response.status_code == 302, path
            assert response["Location"].startswith("/admin/login/"), path


@pytest.mark.slow
def test_staff_without_permissions_see_nothing(client_of):
    client = client_of()

    for path in every_url():
        for response in (client.get(path, follow=True), client.post(path, follow=True)):
            assert response.status_code == 403, path


def test_saving_a_schedule_needs_the_permission_to_run_it(client_of):
    client = client_of(*VIEW_ALL, "add_cronschedule", "change_cronschedule")
    schedule = rows()["cronschedule"]

    for path in (url("cronschedule", "add"), url("cronschedule", "change", schedule)):
        assert client.post(path, {"job_name": "tests.mail"}).status_code == 403


@pytest.mark.slow
def test_every_post_without_a_csrf_token_is_rejected(client_of):
    client = Client(enforce_csrf_checks=True)
    client.force_login(client_of(*VIEW_ALL, *PERMISSIONS.values()).user)

    for path in every_url():
        assert client.post(path, {"action": "cancel_jobs"}).status_code == 403, path


@pytest.mark.parametrize(("model", "action"), ACTIONS)
def test_every_action_names_its_permission(model, action):
    found = ADMINS[model].get_action(action)

    # A tuple up to Django 6.0.
    function = found[0] if isinstance(found, tuple) else found.func
    assert function.allowed_permissions


def test_no_other_actions_are_registered():
    assert {action for _model, action in OWN_ACTIONS} == set(PERMISSIONS)


@pytest.mark.parametrize(("model", "action"), ACTIONS)
def test_a_viewer_cannot_run_actions(viewer, model, action):
    key = rows().get(model, 1)
    before = state()

    page = viewer.get(url(model))
    response = post_action(viewer, model, action, [key])
    across = post_action(viewer, model, action, [key], select_across=1)

    assert f'value="{action}"' not in page.content.decode()
    assert (response.status_code, across.status_code) == (200, 200)
    assert state() == before


@pytest.mark.parametrize(("model", "action"), OWN_ACTIONS)
def test_each_action_needs_its_own_permission(client_of, model, action):
    others = set(PERMISSIONS.values()) - {PERMISSIONS[action]}
    key = rows()[model]
    before = state()

    post_action(client_of(*VIEW_ALL, *others), model, action, [key])

    assert state() == before


@pytest.mark.parametrize(("model", "action"), OWN_ACTIONS)
def test_the_operation_checks_the_permission_again(client_of, model, action, rf):
    from django_pgjobs.exceptions import PermissionRequired

    keys = rows()
    request = rf.post("/", {"_selected_action": [keys[model]]})
    request.user = client_of(*VIEW_ALL).user
    page = ADMINS[model]

    with pytest.raises(PermissionRequired):
        getattr(page, action)(request, page.get_queryset(request))


@pytest.mark.parametrize(
    ("model", "page"),
    [
        (m, p)
        for m in PROTOCOL
        for p in ("change", "delete")
        if (m, p) != ("queueconfig", "change")
    ],
)
def test_a_post_changes_no_row_of_the_protocol(operator, model, page):
    key = rows().get(model)
    if key is None:
        # Single attempts have no page.
        assert operator.post(f"{url(model)}1/{page}/", {}).status_code == 404
        return
    before = state()

    values = {"status": "completed", "attempt": "2", "paused": "", "post": "yes", "pid": "7"}
    response = operator.post(url(model, page, admin.utils.quote(key)), values)

    assert response.status_code == 403
    assert state() == before


@pytest.mark.parametrize("model", PROTOCOL)
def test_rows_of_the_protocol_are_not_deleted_in_a_list(operator, model):
    keys = rows()
    before = state()

    page = operator.get(url(model))
    post_action(operator, model, "delete_selected", [keys.get(model, 1)], post="yes")

    assert "delete_selected" not in page.content.decode()
    assert state() == before


def test_no_job_can_be_added(operator):
    for model in ("activejob", "completedjob", "jobworker", "breaker"):
        assert operator.get(url(model, "add")).status_code == 403
        assert operator.post(url(model, "add"), {}).status_code == 403


def state():
    """Return all rows of all models in the admin."""
    models = (page.model for page in ADMINS.values())
    return [list(model.objects.order_by("pk").values()) for model in models]


@pytest.mark.parametrize("key", ["abc", "9" * 30, "9" * 5000, "\x00", "1.5", ""])
@pytest.mark.parametrize(("model", "action"), OWN_ACTIONS)
def test_an_invalid_selection_changes_nothing(operator, model, action, key):
    rows()
    before = state()

    response = post_action(operator, model, action, [key])

    assert response.status_code == 200
    assert state() == before


# Pausing


def test_the_queue_form_edits_only_the_target_and_priority_aging(client_of):
    client = client_of("change_queueconfig", "view_queueconfig")
    queue = factories.PausedQueueFactory(queue_name="email")
    values = {
        "priority_aging": "00:01:30",
        "target": "00:00:05",
        "paused": "",
        "queue_name": "other",
    }

    client.post(url("queueconfig", "change", "email"), values)

    (row,) = QueueConfig.objects.values()
    assert row == {
        "queue_name": "email",
        "paused": True,
        "paused_at": queue.paused_at,
        "paused_by": queue.paused_by,
        "pause_reason": "",
        "paused_until": None,
        "priority_aging": timedelta(seconds=90),
        "target": timedelta(seconds=5),
    }
    entry = AuditEntry.objects.get()
    assert (entry.act, entry.subject) == ("change queue", "email")


@pytest.mark.parametrize("time", ["0", "-1", "00:00:00.0005", "365001 00:00:00", "soon"])
def test_an_out_of_range_duration_is_rejected(operator, time):
    factories.QueueConfigFactory(queue_name="email")
    values = {"priority_aging": time, "target": time}

    response = operator.post(url("queueconfig", "change", "email"), values)

    assert len(response.context["form"].errors) == 2
    assert QueueConfig.objects.get().priority_aging is None


def test_the_permission_to_pause_does_not_allow_editing_a_queue(client_of):
    client = client_of("pause_queue", "view_queueconfig")
    factories.QueueConfigFactory(queue_name="email")

    response = client.post(url("queueconfig", "change", "email"), {"priority_aging": "60"})

    assert response.status_code == 403


def test_a_queue_says_in_words_whether_it_is_paused(viewer):
    """Django's boolean icon would be a green check mark for a paused queue."""
    factories.QueueConfigFactory(queue_name="email")
    factories.PausedQueueFactory(queue_name="bulk")

    pages = [viewer.get(url("queueconfig")), viewer.get(url("queueconfig", "change", "bulk"))]

    texts = [page.content.decode() for page in pages]
    assert ">active<" in "".join(texts[0].split())
    assert ">paused<" in texts[0]
    assert not any("icon-yes" in text or "icon-no" in text for text in texts)


def test_a_blocked_job_names_its_breaker(viewer):
    job = factories.ActiveJobFactory(status="blocked", held_by="breaker bank")

    assert "breaker bank" in viewer.get(url("activejob")).content.decode()
    page = viewer.get(url("activejob", "change", job.pk)).content.decode()
    assert re.search(r"breaker (&\S+?;|.)?bank", page)


@pytest.mark.parametrize("model", MODELS)
def test_all_pages_links_to_every_list(viewer, model):
    assert f'href="{url(model)}"' in viewer.get("/admin/django_pgjobs/?pages").text


def test_an_idempotency_key_is_as_private_as_the_arguments_it_is_made_of(viewer, operator):
    job = factories.pending_job(idempotency_key="jane@example.com")

    for client in (viewer, operator):
        page = client.get(url("activejob", "change", job.pk)).content.decode()
        found = client.get(url("activejob"), {"q": "key:jane@example.com"}, follow=True)
        assert ("jane@" in page) is (client is operator)
        assert bool(found.context.get("problem")) is (client is viewer)


@pytest.mark.slow
def test_a_nul_in_a_parameter_breaks_no_page(operator):
    values = dict.fromkeys(("q", "id", "job", "queue", "fingerprint", "before"), "\x00")

    for path in every_url():
        assert operator.get(path, values).status_code < 500
    assert operator.post(url("jobattempt", "errors"), values).status_code == 400
