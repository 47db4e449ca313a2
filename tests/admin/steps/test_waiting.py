"""The list of waiting workflows, and the actions on them."""

from __future__ import annotations

import pytest

from django_pgjobs import JobContext, Snooze, operations
from django_pgjobs.models import ActiveJob
from django_pgjobs.monitoring.diagnosis import diagnose
from django_pgjobs.testing import run_jobs
from tests.admin.conftest import url
from tests.app.jobs import noop

pytestmark = pytest.mark.django_db


@pytest.fixture
def start(declare):
    @declare(name="tests.flow")
    def handler(context: JobContext, snoozes: bool) -> None:
        child = noop.using(delay=600, tenant=7)
        context.step("start", lambda: child.enqueue().id)
        if snoozes:
            raise Snooze(600)
        context.receive("<decision>", timeout="3 days")

    def start(*, snoozes=False, tenant=7):
        job = handler.using(tenant=tenant).enqueue(snoozes=snoozes)
        run_jobs()
        return job

    return start


def listed(client, status, **query):
    return client.get(url("activejob", "changelist"), {"status": status, **query})


def ids_of(page):
    return [row[0].pk for row in page.context["rows"]]


def counts_of(page):
    counts = {tab.label: tab.count for tab in page.context["tabs"]}
    return counts.get("Waiting", "0"), counts.get("Snoozed", "0")


def test_waiting_workflows_are_listed_apart_from_snoozed_jobs(admin_client, start):
    waiting, snoozed = [start().id, start().id], start(snoozes=True)

    page = listed(admin_client, "waiting")

    assert ids_of(page) == waiting
    assert "&lt;decision&gt;" in page.text
    assert counts_of(page) == counts_of(listed(admin_client, "", q="flow")) == ("2", "1")
    assert ids_of(listed(admin_client, "retryable")) == [snoozed.id]


def test_an_action_on_all_jobs_never_reaches_the_other_list(admin_client, start):
    def covered_by_all(status):
        address = listed(admin_client, status).context["acts"][0].address_of_all
        return admin_client.get(address).context["seen"].samples

    snoozed = start(snoozes=True)
    assert covered_by_all("retryable") == [snoozed.id]
    waiting = start()
    assert (covered_by_all("retryable"), covered_by_all("waiting")) == ([snoozed.id], [waiting.id])


def test_a_user_reaches_only_the_workflows_of_their_tenants(
    admin_client, admin_user, start, settings
):
    own, other = start(), start(tenant=8)
    settings.PGJOBS = {"OPERATOR_TENANTS": "tests.operators.only_tenant_7"}

    page = listed(admin_client, "waiting")

    assert (ids_of(page), counts_of(page)) == ([own.id], ("1", "0"))
    assert not operations.cancel(other, children=True, user=admin_user).cancelled


def test_the_list_needs_the_permission_to_view_jobs(client, django_user_model):
    client.force_login(django_user_model.objects.create(username="guest", is_staff=True))

    assert listed(client, "waiting").status_code == 403


@pytest.mark.parametrize(("data", "left"), [({}, 1), ({"children": "on"}, 0)])
def test_a_workflow_can_be_cancelled_with_its_children(admin_client, start, data, left):
    admin_client.post(url("activejob", "act-cancel", start().id), data)

    assert ActiveJob.objects.count() == left


def test_the_job_page_tells_a_suspension_from_a_snooze(admin_client, start):
    for job, word in ((start(), "suspended"), (start(snoozes=True), "snoozed")):
        assert f"attempt 1 {word}" in admin_client.get(url("activejob", "change", job.id)).text


def why(job):
    return " ".join(diagnose(job.id).reasons)


def timeline(client, job):
    page = client.get(url("activejob", "change", job.id), follow=True)
    return [(row.name, row.state, row.value) for row in page.context["steps"]]


@pytest.mark.parametrize(
    ("tries", "undoes", "advice"),
    [(1, False, "pgjobs_redrive"), (1, True, "from a step"), (2, False, "pgjobs_reschedule")],
)
def test_a_failed_step_is_named(admin_client, declare, tries, undoes, advice):
    @declare
    def handler(context: JobContext) -> None:
        try:
            context.step("pay", lambda: 1 / 0, max_attempts=tries)
        except ZeroDivisionError:
            if undoes:
                context.step("undo", int)
            raise

    job = handler.enqueue()
    run_jobs(raise_errors=False)

    assert timeline(admin_client, job)[0] == (
        "pay",
        "failed",
        "ZeroDivisionError: division by zero",
    )
    assert job.steps()["pay"].status == "failed"
    assert "'pay'" in why(job)
    assert advice in why(job)


def test_a_wait_for_several_messages_names_them(admin_client, declare):
    @declare
    def handler(context: JobContext) -> None:
        for number in range(3):
            context.receive(f"round {number}", on=["yes", "no"])

    job = handler.enqueue()
    run_jobs()
    for key, name in enumerate(["no", "no", "other", "other"]):
        job.send(name, key=key)
        run_jobs()

    assert "'yes' / 'no'. It has no timeout" in why(job)
    assert timeline(admin_client, job)[2:] == [
        ("round 2", "waiting", ""),
        *[("other", "unread", "")] * 2,
    ]


def test_a_child_that_depends_on_its_waiting_parent_is_a_deadlock(declare):
    @declare
    def handler(context: JobContext) -> None:
        child = context.step("start", lambda: noop.using(after=context.id).enqueue().id)
        context.wait_for_job("child", child)

    job = handler.enqueue()
    run_jobs()

    assert "deadlock" in why(job)
