"""A tab's count, its bulk actions and its CSV file cover exactly the jobs that it lists."""

from __future__ import annotations

import csv
import io
import re
from datetime import timedelta
from html import unescape
from urllib.parse import urlsplit

import pytest
from django.http import QueryDict

from django_pgjobs.admin.jobs import list_page
from django_pgjobs.admin.jobs.lists import LISTS_BY_STATE
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.models.steps import JobStep
from tests import factories
from tests.admin.conftest import noop, url
from tests.admin.navigation import JOBS, follow, ids

pytestmark = pytest.mark.django_db

HOUR = timedelta(hours=1)
BATCH = 77

#: Each selects some of the jobs, but not all. The first ones run in CI.
FILTERS = [{"since": "day", "queue": "email"}, {"q": "order_id=1"}]
MORE_FILTERS = [
    {"since": "day"},
    {"job": "tests.mail"},
    {"job": "tests.renamed"},
    {"q": "job:tests.renamed"},
    {"tenant": 0},
    {"tenant": 7, "q": "job:tests.mail"},
    {"q": f"batch:{BATCH}"},
    {"q": "fingerprint:f"},
    {"q": "status:dead"},
    {"q": "error:ValueError"},
    {"q": "tag:vip", "since": "hour"},
    {"q": "mail"},
]


def one_in_each_state(finished, **fields):
    """Create a job for each tab."""
    factories.running_job(**fields)
    factories.pending_job(**fields)
    factories.scheduled_job(**fields)
    factories.failed_job(**fields)
    factories.ActiveJobFactory(status="blocked", held_by="breaker bank", **fields)
    factories.completed_job(completed_at=finished, **fields)
    factories.dead_job(completed_at=finished, fingerprint="f", **fields)
    factories.cancelled_job(completed_at=finished, **fields)
    # Three tabs share this status.
    _snoozed, waiting, retrying = (
        factories.waiting_job("retryable", due_in=HOUR, claims=1, **fields) for _ in range(3)
    )
    step = {"name": "pay", "position": 0, "claim": 1, "started_at": finished, "deadline": finished}
    step["tenant_id"] = waiting.tenant_id
    JobStep.objects.create(job_id=waiting.pk, kind="sleep", **step)
    JobStep.objects.create(
        job_id=retrying.pk, kind="step", error="{}", finished_at=finished, **step
    )


@pytest.fixture
def jobs():
    """Create three jobs for each tab. All were enqueued long ago, and one finished long ago."""
    registry.add(JobDefinition(name="tests.renamed", function=noop, former_names=("tests.old",)))
    now = factories.server_now()
    old = {"created_at": now - 72 * HOUR}
    mail = old | {"job_name": "tests.mail", "queue_name": "email", "tenant_id": 7}
    one_in_each_state(now, **old, job_name="tests.old", payload={"order_id": 1})
    one_in_each_state(now, **mail, payload={"order_id": 1}, meta={"tags": ["vip"]})
    one_in_each_state(now - 48 * HOUR, **mail, payload={"order_id": 2}, batch_id=BATCH)


def exported_ids(client, page):
    text = client.get(JOBS + page.context["csv"]).getvalue().decode()
    return [int(row["id"]) for row in csv.DictReader(io.StringIO(text))]


def compare_tab(client, query):
    """Compare what a tab offers with its rows, and return their number."""
    page = client.get(JOBS, query)
    listed = ids(page)
    (tab,) = (tab for tab in page.context["tabs"] if tab.is_current)

    assert exported_ids(client, page) == listed, query
    assert tab.count == (str(len(listed)) if query["status"] else None), query
    has_actions = bool(listed) and query["status"] not in {"", "completed"}
    assert bool(page.context["acts"]) == has_actions, query
    if buttons := page.context["acts"]:
        seen = client.get(buttons[0].address_of_all).context["seen"]
        assert (seen.count, sorted(seen.samples)) == (len(listed), sorted(listed)), query
        assert len({urlsplit(button.address_of_all).query for button in buttons}) == 1
        assert all(button.label_of_all.endswith(f" {len(listed)}…") for button in buttons)
    return len(listed)


@pytest.mark.slow
@pytest.mark.usefixtures("jobs")
@pytest.mark.parametrize(
    "query",
    [*FILTERS, *(pytest.param(query, marks=pytest.mark.exhaustive) for query in MORE_FILTERS)],
    ids=str,
)
def test_each_tab_counts_exports_and_acts_on_what_it_lists(admin_client, query):
    in_tabs = sum(compare_tab(admin_client, query | {"status": state}) for state in LISTS_BY_STATE)

    assert compare_tab(admin_client, query | {"status": ""}) == in_tabs
    assert 0 < in_tabs < ActiveJob.objects.count() + CompletedJob.objects.count()


@pytest.mark.parametrize(("query", "offers_all"), [({"tenant": 7}, True), ({"q": "noop"}, False)])
def test_a_list_of_several_pages_never_acts_on_just_one(operator, monkeypatch, query, offers_all):
    monkeypatch.setattr(list_page, "PAGE", 2)
    dead = [factories.dead_job(job_name="tests.noop", tenant_id=7).pk for _ in range(3)]
    first = operator.get(JOBS, query | {"status": "dead"})

    for page in (first, follow(operator, first)):
        address = page.context["acts"][0].address_of_all
        assert exported_ids(operator, page) == dead[::-1]
        assert bool(address) is offers_all
        assert not address or operator.get(address).context["seen"].count == 3


@pytest.mark.parametrize(("status", "says_so"), [("", True), ("scheduled", True), ("dead", False)])
def test_a_list_says_that_the_period_leaves_unfinished_jobs_alone(viewer, status, says_so):
    page = viewer.get(JOBS, {"status": status, "since": "day"})

    assert ("only to finished jobs" in page.text) is says_so


def query_of_way_back(client, address, query=None):
    back = urlsplit(client.get(address, query).context["back"])
    assert (back.netloc, back.path) == ("", url("completedjob"))
    return QueryDict(back.query).dict()


def test_going_back_from_a_confirmation_keeps_the_filters(operator):
    job = factories.dead_job(job_name="tests.noop", tenant_id=7)
    query = {"status": "dead", "job": "tests.noop", "q": "tenant:7", "since": "day"}
    page = operator.get(JOBS, query)
    button = page.context["acts"][0]
    (way_back,) = re.findall(r'name="_changelist_filters" value="(.*?)"', page.text)
    selected = {"id": job.pk, "_changelist_filters": unescape(way_back)}

    assert query_of_way_back(operator, button.address_of_all) == query
    assert query_of_way_back(operator, button.address, selected) == query


def test_a_confirmation_that_no_list_opened_goes_back_to_its_jobs(operator):
    job = factories.dead_job(tenant_id=7, fingerprint="f")
    factories.dead_job(tenant_id=8, fingerprint="f")
    factories.dead_job(tenant_id=7, fingerprint="g")
    query = {"status": "dead", "tenant": 7, "fingerprint": "f"}

    back = query_of_way_back(operator, url("completedjob", "redrive"), query)

    assert ids(operator.get(JOBS, back)) == [job.pk]
