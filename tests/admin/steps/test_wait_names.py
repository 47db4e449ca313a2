"""Waiting workflows can be counted, listed and replayed by the name of their wait."""

from __future__ import annotations

import asyncio
import json
from io import StringIO

import pytest
from django.core.management import CommandError, call_command

from django_pgjobs import JobContext, Snooze, get_job, operations
from django_pgjobs.admin.common import keysets
from django_pgjobs.admin.jobs import list_page
from django_pgjobs.models import ActiveJob, AuditEntry
from django_pgjobs.models.steps import JobStep
from django_pgjobs.testing import run_jobs
from tests.admin.conftest import url

pytestmark = pytest.mark.django_db

ONLY_TENANT_7 = {"OPERATOR_TENANTS": "tests.operators.only_tenant_7"}


@pytest.fixture
def removed():
    """The waits that a deploy has removed."""
    return set()


@pytest.fixture
def start(declare, removed):
    @declare(name="tests.refund")
    def refund(context: JobContext, wait: str) -> None:
        if wait == "snooze":
            raise Snooze(600)
        if wait not in removed:
            context.sleep(wait, "3 days")

    def start(wait, tenant=7):
        job = refund.using(tenant=tenant).enqueue(wait=wait)
        run_jobs()
        return job.id

    return start


def listed(client, **query):
    return client.get(url("activejob", "changelist"), {"status": "waiting", **query})


def waits_of(page):
    return [(tab.label, tab.count) for tab in page.context["wait_tabs"][1:]]


def address_of_all(page, action):
    (button,) = (one for one in page.context["acts"] if one.address == url("activejob", action))
    return button.address_of_all


def command(*args):
    output = StringIO()
    call_command(*args, stdout=output)
    return output.getvalue()


def pending():
    return sorted(ActiveJob.objects.filter(status="pending").values_list("pk", flat=True))


def test_each_wait_has_a_count_and_a_link_to_its_workflows(admin_client, start):
    start("cool off"), start("snooze")
    approvals = [start("<approval>"), start("<approval>")]

    page = listed(admin_client)
    chosen = admin_client.get(url("activejob", "changelist") + page.context["wait_tabs"][1].url)

    assert waits_of(page) == waits_of(chosen) == [("<approval>", "2"), ("cool off", "1")]
    assert [row[0].pk for row in chosen.context["rows"]] == approvals
    assert "<approval>" not in chosen.text
    assert not any("wait=" in tab.url for tab in chosen.context["tabs"])
    assert waits_of(listed(admin_client, queue="other")) == []
    assert not listed(admin_client, wait="unknown").context["rows"]


def test_a_count_says_that_it_stopped_early(admin_client, start, monkeypatch):
    monkeypatch.setattr(list_page, "COUNTED_AT_MOST", 1)
    monkeypatch.setattr(list_page, "PAGE", 1)
    start("approval"), start("approval")

    assert waits_of(listed(admin_client)) == [("approval", "1+")]


def test_the_workflows_of_a_single_page_are_all_counted(admin_client, start, monkeypatch):
    monkeypatch.setattr(list_page, "COUNTED_AT_MOST", 1)
    start("snooze"), start("approval"), start("approval")

    assert waits_of(listed(admin_client)) == [("approval", "2")]


def test_a_page_whose_search_stopped_early_counts_what_it_has(admin_client, start, monkeypatch):
    monkeypatch.setattr(keysets, "EXAMINED_AT_MOST", 2)
    start("snooze"), start("approval"), start("approval")

    assert waits_of(listed(admin_client)) == [("approval", "1+")]


def test_a_workflow_is_found_under_each_of_its_parallel_waits(admin_client, declare):
    @declare
    async def race(context: JobContext) -> None:
        await asyncio.gather(context.asleep("a", "1 day"), context.asleep("b", "2 days"))

    job = race.enqueue()
    run_jobs()

    assert waits_of(listed(admin_client)) == [("a", "1"), ("b", "1")]
    assert json.loads(command("pgjobs_list", "--wait", "b", "--json"))[0]["waits"] == ["a", "b"]
    assert "replayed: 1\n" in command("pgjobs_reschedule", str(job.id), "--replay")


def test_an_action_on_all_workflows_at_a_wait_reaches_no_others(admin_client, start):
    others = {start("cool off"), start("snooze")}
    start("approval")
    address = address_of_all(listed(admin_client, wait="approval"), "cancel")

    admin_client.post(address, {"reason": "Refused."})

    assert "wait=approval" in address
    assert set(ActiveJob.objects.values_list("pk", flat=True)) == others


@pytest.mark.quick
@pytest.mark.parametrize("page_size", [1, 100])
def test_replaying_all_workflows_ends_no_sleep_early(
    operator, start, removed, monkeypatch, page_size
):
    monkeypatch.setattr(list_page, "PAGE", page_size)
    kept, freed, snoozed = start("cool off"), start("approval"), start("snooze")
    deadline = JobStep.objects.get(job_id=kept).deadline
    removed.add("approval")
    address = address_of_all(listed(operator), "replay")

    assert "Replay 2 workflows" in operator.get(address).text
    operator.post(address, {"reason": "Deployed."})

    assert pending() == [kept, freed]
    run_jobs()
    statuses = [get_job(job_id).status for job_id in (kept, freed, snoozed)]
    assert statuses == ["retryable", "completed", "retryable"]
    assert JobStep.objects.get(job_id=kept).deadline == deadline
    assert ActiveJob.objects.get(pk=kept).scheduled_at >= deadline
    entry = AuditEntry.objects.get(part_of__isnull=False)
    assert (entry.act, entry.reason) == ("replay jobs", "Deployed.")
    assert (entry.details["ids"], entry.tenants) == ([kept, freed], [7])


def test_counts_and_replays_respect_permissions_and_tenants(operator, viewer, start, settings):
    own = start("approval")
    start("approval", tenant=8), start("secret", tenant=8)
    address = url("activejob", "replay") + "?all=1"
    assert viewer.post(address, {"reason": "Why."}).status_code == 403
    settings.PGJOBS = ONLY_TENANT_7

    assert waits_of(listed(operator)) == [("approval", "1")]
    operator.post(address, {"reason": "Why."})

    assert pending() == [own]


def test_a_filter_selects_by_wait(start):
    start("cool off"), start("approval")
    wanted = operations.UnfinishedFilter(wait="approval")

    assert operations.preview_bulk_action(wanted, action="replay").affected == 1


def test_the_command_lists_and_counts_by_wait(start, removed):
    approvals = [start("approval"), start("approval")]
    start("cool off"), start("snooze")
    removed.add("done")
    start("done")

    rows = command("pgjobs_list", "--wait", "approval").splitlines()[1:]
    counts = json.loads(command("pgjobs_list", "--count-waits", "--json"))

    assert [int(row.split()[0]) for row in rows if "approval" in row] == approvals[::-1]
    assert len(rows) == 2
    assert counts == [{"wait": "approval", "jobs": 2}, {"wait": "cool off", "jobs": 1}]
    table = command("pgjobs_list", "--count-waits", "--wait", "approval")
    assert table.split() == ["WAIT", "JOBS", "approval", "2"]


def test_the_command_replays_only_waiting_workflows(start):
    waiting = start("approval")
    start("snooze")

    assert "would replay: 1" in command("pgjobs_reschedule", "--all", "--replay", "--dry-run")
    with pytest.raises(CommandError):
        command("pgjobs_reschedule", "--all", "--replay", "--at", "2h")
    command("pgjobs_reschedule", "--all", "--replay")

    assert pending() == [waiting]
