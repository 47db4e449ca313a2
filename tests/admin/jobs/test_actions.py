"""Actions on a single job: their permissions, effects and messages."""

from __future__ import annotations

import pytest
from django.contrib.admin.models import LogEntry

from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob, AuditEntry, CompletedJob
from django_pgjobs.states import JobStatus
from tests import factories
from tests.admin.conftest import VIEW_ALL, messages_of, url

pytestmark = pytest.mark.django_db

#: Each action's permissions, a factory for a job that it applies to, and its form data.
ACTIONS = {
    "redrive": ({"redrive_job"}, factories.dead_job, {}),
    "run": ({"reschedule_job"}, factories.failed_job, {}),
    "cancel": ({"cancel_job"}, factories.pending_job, {"reason": "Paid twice."}),
    "reschedule": ({"reschedule_job"}, factories.pending_job, {"at": "2100-01-01T08:00"}),
    "priority": ({"reschedule_job"}, factories.pending_job, {"priority": 7}),
    "clone": ({"clone_job", "view_payload"}, factories.completed_job, {"arg-number": "7"}),
}
PERMISSIONS = set().union(*(permissions for permissions, *_ in ACTIONS.values()))


def action_url(name, job):
    """Return the URL of an action on a job."""
    return url(job._meta.model_name, f"act-{name}", job.pk)


def state():
    """Return all jobs."""
    return [list(model.objects.order_by("pk").values()) for model in (ActiveJob, CompletedJob)]


@pytest.mark.slow
@pytest.mark.parametrize("name", ACTIONS)
def test_an_action_is_confirmed_performed_and_logged(client_of, name):
    permissions, make, given = ACTIONS[name]
    job = make()
    before = state()
    client = client_of(*VIEW_ALL, *permissions)

    page = client.get(url(job._meta.model_name, "change", job.pk)).content.decode()
    asked = client.get(action_url(name, job))
    assert action_url(name, job) in page
    assert (asked.status_code, state()) == (200, before)

    done = client.post(action_url(name, job), given, follow=True)

    assert state() != before
    assert done.context["job"].pk == (ActiveJob.objects.get().pk if name == "clone" else job.pk)
    assert len(messages_of(done)) == 1
    assert AuditEntry.objects.get().actor == client.user.username
    assert LogEntry.objects.get().object_id == str(job.pk)


@pytest.mark.parametrize("name", ACTIONS)
def test_an_action_needs_its_permissions(client_of, name):
    permissions, make, given = ACTIONS[name]
    job = make()
    before = state()

    for missing in (*permissions, *([] if name == "clone" else [None])):
        # Without each of its permissions in turn, then without the view permissions.
        have = PERMISSIONS - {missing} if missing else PERMISSIONS
        client = client_of(*(VIEW_ALL if missing else ()), *have)
        assert client.post(action_url(name, job), given).status_code == 403
        page = client.get(url(job._meta.model_name, "change", job.pk))
        assert action_url(name, job) not in page.content.decode()
    assert state() == before


def test_an_action_that_no_longer_applies_reports_the_current_status(operator):
    job = factories.running_job()

    response = operator.post(action_url("run", job), follow=True)

    (message,) = response.context["messages"]
    assert message.level_tag == "warning"
    assert "running" in str(message).lower()
    assert not LogEntry.objects.exists()


def test_the_cancel_button_cannot_be_mistaken_for_going_back(operator):
    page = operator.get(action_url("cancel", factories.pending_job()))

    assert '<button class="button pg-danger">Cancel job</button>' in page.text


def test_the_reason_of_a_cancellation_is_kept(operator):
    job = factories.pending_job()

    operator.post(action_url("cancel", job), {"reason": "Paid twice."})

    assert CompletedJob.objects.get().error_message.endswith(": Paid twice.")


def test_what_cannot_be_done_is_explained_and_the_form_shown_again(operator):
    taken = factories.dead_job(idempotency_key="k")
    factories.pending_job(idempotency_key="k")
    expiring = factories.pending_job(expires_at=factories.server_now())
    cases = (
        ("redrive", taken, {}, "idempotency key"),
        ("reschedule", expiring, {"at": "2100-01-01T08:00"}, "expires before"),
        ("reschedule", expiring, {"at": "soon"}, "Enter a valid date/time."),
        ("priority", expiring, {"priority": "99999"}, "less than or equal to 32767"),
        ("clone", expiring, {"arg-number": "x"}, "not a number"),
    )
    before = state()

    for name, job, given, text in cases:
        response = operator.post(action_url(name, job), given)
        assert (response.status_code, text in response.content.decode()) == (200, True), name
    assert state() == before


# Cloning


def ship(order_id: int, note: str | None = None, *, express: bool = False, **extra) -> None:
    """Ship an order."""


@pytest.fixture
def shipping():
    """Declare a job with several kinds of parameters."""
    registry.add(JobDefinition(name="tests.ship", function=ship))


def test_a_clone_has_a_field_for_each_parameter_and_keeps_the_rest(operator, shipping):
    job = factories.dead_job(
        job_name="tests.ship",
        payload={"order_id": "7", "code": "8"},
        tenant_id=3,
        queue_name="bulk",
        priority=5,
        idempotency_key="k",
        meta={"tags": ["vip"]},
    )

    form = operator.get(action_url("clone", job)).context["form"]
    given = {"arg-order_id": "8", "arg-code": "9", "arg-express": "true"}
    operator.post(action_url("clone", job), given)

    assert list(form.fields) == ["order_id", "note", "express", "code"]
    clone = ActiveJob.objects.get()
    # order_id takes its type from the handler's annotation, code from the original value.
    assert clone.payload == {"order_id": 8, "code": "9", "express": True}
    assert (clone.tenant_id, clone.queue_name, clone.priority) == (3, "bulk", 5)
    assert (clone.idempotency_key, clone.meta["tags"]) == (None, ["vip"])
    assert CompletedJob.objects.get().status == JobStatus.DEAD


def test_a_clone_is_checked_by_the_signature(operator, shipping):
    job = factories.dead_job(job_name="tests.ship", payload={"order_id": 7})

    response = operator.post(action_url("clone", job), {"arg-order_id": ""})

    assert "order_id" in response.context["form"].non_field_errors()[0]
    assert not ActiveJob.objects.exists()


def test_an_unregistered_job_has_no_clone_form(operator):
    job = factories.dead_job(job_name="tests.gone")

    page = operator.get(url("completedjob", "change", job.pk)).content.decode()
    response = operator.post(action_url("clone", job), {})

    assert f'action="{action_url("clone", job)}"' not in page
    assert "INSTALLED_APPS" in response.content.decode()
