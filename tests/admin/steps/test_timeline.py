"""Durable steps in the admin and in commands: the timeline, the wait, messages and redrives."""

from __future__ import annotations

import json
from datetime import timedelta
from io import StringIO

import pytest
from cryptography.fernet import Fernet
from django.core.management import call_command

from django_pgjobs import Cancel, JobContext, enqueue_batch, get_job, job
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob, AuditEntry
from django_pgjobs.models.steps import JobMessage, JobStep
from django_pgjobs.monitoring.diagnosis import diagnose
from django_pgjobs.testing import run_jobs
from tests.admin.conftest import url

pytestmark = pytest.mark.django_db

#: A command closes the connection, which would end the test's transaction.
with_commands = pytest.mark.usefixtures("tables")


@job
def approve(context: JobContext, *, case: str = "<case 7>"):
    context.step("open case", lambda: case)
    answer = context.receive("decision & more", timeout=timedelta(days=3))
    context.step("pay", lambda: answer.value)
    raise Cancel


@job
def wait(context: JobContext, *, kind: str, awaited: int = 0):
    if kind == "sleep":
        context.sleep("nap", timedelta(days=2))
    elif kind == "receive":
        context.receive("go", timeout=None)
    else:
        getattr(context, f"wait_for_{kind}")("child", awaited)


@pytest.fixture(autouse=True)
def workflows(definitions):
    registry.add(approve.definition)
    registry.add(wait.definition)


def started(definition, **arguments):
    enqueued = definition.enqueue(**arguments)
    run_jobs()
    return enqueued


def page_of(client, job):
    return client.get(url("activejob", "change", job.id))


def states_of(page):
    return {row.name: row.state for row in page.context["steps"]}


def output_of(*arguments):
    out = StringIO()
    call_command(*arguments, stdout=out)
    return out.getvalue()


def test_values_need_the_payload_permission(operator, viewer):
    waiting = started(approve)
    waiting.send("early", "<hello>")

    for client in (operator, viewer):
        page = page_of(client, waiting)
        assert states_of(page) == {
            "open case": "finished",
            "decision & more": "waiting",
            "early": "unread",
        }
        values = [row.value for row in page.context["steps"] if row.value]
        assert values == (["<case 7>", "<hello>"] if client is operator else [])
        assert "<hello>" not in page.text


@pytest.mark.slow
@with_commands
def test_a_large_or_unreadable_value_leaves_the_page_usable(operator, settings):
    large = started(approve, case="x" * 20_000)
    assert "xxx" not in page_of(operator, large).context["steps"][0].value

    settings.PGJOBS = {"ENCRYPTION_KEYS": [Fernet.generate_key().decode()], "ENCRYPT": True}
    secret = started(approve)
    assert page_of(operator, secret).context["steps"][0].value == "<case 7>"
    assert "<case 7>" not in output_of("pgjobs_show", secret.id)

    settings.PGJOBS = {}
    assert page_of(operator, secret).context["steps"][0].value not in {"", "<case 7>"}


@pytest.mark.slow
@with_commands
@pytest.mark.parametrize("kind", ["sleep", "receive", "job", "batch"])
def test_the_page_the_list_and_the_commands_name_the_same_wait(operator, kind):
    child = approve.using(delay=timedelta(days=1))
    awaited = enqueue_batch([child.prepare()]) if kind == "batch" else child.enqueue()
    waiting = started(wait, kind=kind, awaited=awaited.id)

    shown = json.loads(output_of("pgjobs_show", waiting.id, "--json"))
    page = page_of(operator, waiting)

    assert [step["kind"] for step in shown["steps"]] == [kind]
    assert {"sleep": "nap", "receive": "go"}.get(kind, f"#{awaited.id}") in shown["wait"]
    assert shown["wait"] in page.context["headline"].text
    assert shown["wait"] in output_of("pgjobs_show", waiting.id)
    assert shown["wait"] in output_of("pgjobs_why", waiting.id)
    assert shown["wait"][:15] in operator.get(url("activejob"), {"status": "waiting"}).text
    assert "reschedule" not in {action.name for action, _url in page.context["acts"]}
    # The reasons of the awaited job follow.
    assert len(diagnose(waiting.id).conditions[0].reasons) == 1
    assert ("pgjobs_reschedule" in str(diagnose(waiting.id).reasons)) == (kind in {"job", "batch"})


def test_a_wait_of_an_earlier_attempt_is_not_the_current_one(viewer):
    waiting = started(approve)
    ActiveJob.objects.update(claims=5)

    page = page_of(viewer, waiting)

    assert page.context["wait"] is None
    assert states_of(page)["decision & more"] == "unfinished"


@pytest.mark.parametrize(("text", "value"), [("yes", "yes"), ('{"a": 1}', {"a": 1}), ("", None)])
def test_a_message_is_confirmed_and_audited(operator, text, value):
    waiting = started(approve)
    address = page_of(operator, waiting).context["send_url"]
    name = operator.get(address).context["form"]["step"].value()
    assert operator.post(address, {"step": name, "value": "{'a'"}).context["form"].errors
    assert operator.post(address, {"step": "x" * 999}).context["form"].errors
    assert not JobMessage.objects.exists()

    assert operator.post(address, {"step": name, "value": text}).status_code == 302
    assert operator.post(address, {"step": name, "value": "no"}).context["form"].errors

    run_jobs()
    assert json.loads(JobStep.objects.get(name="pay").result) == value
    assert AuditEntry.objects.get().actor == operator.user.username
    assert set(states_of(page_of(operator, waiting)).values()) == {"finished"}


def test_an_operator_sends_a_stream_of_messages(operator):
    address = page_of(operator, started(approve)).context["send_url"]

    answers = [operator.post(address, {"step": "item", "key": key}) for key in "121"]

    assert [answer.status_code for answer in answers] == [302, 302, 200]


def test_a_redrive_from_a_step_is_confirmed_and_keeps_the_earlier_ones(operator):
    ended = started(approve)
    assert not any(row.redrive_url for row in page_of(operator, ended).context["steps"])
    ended.send("decision & more")
    run_jobs()
    address = page_of(operator, ended).context["steps"][1].redrive_url
    name = operator.get(address).context["form"]["step"].value()
    assert operator.post(address, {"step": "unknown"}).context["form"].errors
    assert get_job(ended.id).status == "cancelled"

    page = operator.post(address, {"step": name}, follow=True)

    assert page.context["job"].status == "pending"
    assert states_of(page) == {"open case": "finished"}


def test_the_actions_need_their_permissions(viewer):
    waiting, ended = started(approve), started(approve)
    ended.cancel()

    assert not page_of(viewer, waiting).context["send_url"]
    assert not any(row.redrive_url for row in page_of(viewer, ended).context["steps"])
    for action, target in (("act-send", waiting), ("act-redrive-from", ended)):
        assert viewer.get(url("activejob", action, target.id)).status_code == 403


def test_the_actions_do_not_reach_the_jobs_of_other_tenants(operator, settings):
    waiting = started(approve)
    settings.PGJOBS = {"OPERATOR_TENANTS": "tests.operators.only_tenant_7"}

    for action in ("act-send", "act-redrive-from"):
        response = operator.post(url("activejob", action, waiting.id), {"step": "a"}, follow=True)
        assert f"{waiting.id} no longer exists" in response.text
