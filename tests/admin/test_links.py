"""No role is offered a link or a button whose page would refuse it."""

from __future__ import annotations

import re
from collections import deque
from html import unescape

import pytest
from django.contrib import admin
from django.contrib.auth.models import Group

from django_pgjobs.models import QueueConfig
from django_pgjobs.operations.access.groups import GROUPS, make_groups
from tests import factories
from tests.admin.conftest import VIEW_ALL, url
from tests.night import ADMIN, Night
from tests.tiers import sample

SCHEDULE_EDITOR = ("add_cronschedule", "change_cronschedule", "run_schedule", "pause_schedule")


def links_in(response):
    """Return the URLs of our pages that a page's links and forms lead to."""
    targets = re.findall(rf'(?:href|action)="({ADMIN}[^"#]*)', response.text)
    return [unescape(target) for target in targets]


def kind_of_page(link):
    """Return a URL without its keys and query, which all pages of one kind share."""
    return re.sub(r"[^/]+/change/|\d+", "*", link.partition("?")[0])


def find_refused_links(client, pages):
    """Follow one link of each kind, starting from those pages that the client may open."""
    responses = deque(client.get(page, follow=True) for page in pages)
    followed = set()
    refused = []
    while responses:
        response = responses.popleft()
        if response.status_code != 200 or response.streaming:
            continue
        for link in links_in(response):
            if kind_of_page(link) not in followed:
                followed.add(kind_of_page(link))
                responses.append(client.get(link, follow=True))
                if responses[-1].status_code == 403:
                    refused.append((response.wsgi_request.path, link))
    assert len(followed) > 3
    return refused


@pytest.fixture
def pages(connection):
    """Return the URL of each page during an incident, and of tenant 7's job in a batch."""
    night = Night()
    night.fill(connection)
    factories.dead_job(tenant_id=7)
    member = factories.pending_job(tenant_id=7, batch_id=factories.JobBatchFactory().pk)
    return [*night.pages().values(), url("activejob", "change", member.pk)]


@pytest.mark.slow
@pytest.mark.parametrize(
    "tenants",
    # A user of all tenants is refused the least, and has the most pages to open.
    [pytest.param(None, marks=pytest.mark.exhaustive), "tests.operators.only_tenant_7"],
)
@pytest.mark.parametrize("group", sample(GROUPS))
def test_no_link_or_button_refuses_a_predefined_group(pages, client_of, settings, group, tenants):
    settings.PGJOBS = settings.PGJOBS | {"OPERATOR_TENANTS": tenants}
    make_groups()
    client = client_of()
    client.user.groups.add(Group.objects.get(name=group))

    assert find_refused_links(client, pages) == []


@pytest.mark.slow
def test_no_link_or_button_refuses_a_schedule_editor(pages, client_of):
    assert find_refused_links(client_of(*SCHEDULE_EDITOR), pages) == []


@pytest.mark.parametrize("may_view", [True, False])
def test_a_link_is_text_unless_the_user_may_view_its_page(client_of, may_view):
    client = client_of("view_activejob", *(["view_queueconfig"] if may_view else []))
    factories.pending_job(job_name="tests.mail", queue_name="email")
    member = factories.pending_job(batch_id=factories.JobBatchFactory().pk)
    viewer = client_of(*set(VIEW_ALL) - (set() if may_view else {"view_jobbatch"}))
    batch = url("jobbatch", "change", member.batch_id)

    overview = client.get(ADMIN)

    assert "email" in overview.text
    assert (url("queueconfig", "change", "email") in links_in(overview)) is may_view
    assert (batch in links_in(viewer.get(url("activejob", "change", member.pk)))) is may_view


@pytest.mark.parametrize("may_view", [True, False])
def test_the_same_holds_on_the_pages_that_django_does_not_have(client_of, may_view):
    client = client_of("view_jobattempt", *(["view_completedjob"] if may_view else []))
    factories.JobAttemptFactory(job_id=factories.dead_job().pk, fingerprint="f", outcome="failed")

    errors = client.get(url("jobattempt", "errors"))

    assert any(link.endswith("/change/") for link in links_in(errors)) is may_view


def test_a_projects_own_permission_method_decides(client_of, monkeypatch):
    page = admin.site.get_model_admin(QueueConfig)
    monkeypatch.setattr(page, "has_view_permission", lambda request, obj=None: True)
    factories.pending_job(queue_name="email")

    overview = client_of("view_activejob").get(ADMIN)

    assert url("queueconfig", "change", "email") in links_in(overview)


def test_the_permission_for_either_job_table_keeps_the_links_of_both(client_of):
    job = factories.dead_job()

    page = client_of("view_completedjob").get(url("completedjob", "change", job.pk))

    assert any(link.startswith(url("activejob") + "?") for link in links_in(page))


def test_the_permission_to_pause_a_queue_keeps_the_button_that_resumes_it(client_of):
    factories.PausedQueueFactory(queue_name="email")
    factories.pending_job(queue_name="email")

    overview = client_of("view_activejob", "pause_queue").get(ADMIN)

    assert f"{url('queueconfig', 'resume')}?queue=email" in links_in(overview)


@pytest.mark.parametrize("may_view", [True, False])
def test_the_page_of_a_job_name_is_linked_only_for_viewers_of_unfinished_jobs(client_of, may_view):
    client = client_of("view_completedjob", *(["view_activejob"] if may_view else []))
    job = factories.dead_job(job_name="tests.noop")

    for page in (url("completedjob", "change", job.pk), f"{url('completedjob')}?job=tests.noop"):
        links = links_in(client.get(page))
        assert (f"{url('activejob', 'name')}?job=tests.noop" in links) is may_view


@pytest.mark.parametrize("may_view", [True, False])
def test_a_bulk_retry_is_offered_only_to_viewers_of_finished_jobs(client_of, may_view):
    extra = "view_completedjob" if may_view else "view_activejob"
    client = client_of("view_jobattempt", "redrive_job", extra)
    dead = factories.dead_job(fingerprint="f")
    factories.JobAttemptFactory(job_id=dead.pk, fingerprint="f", outcome="failed")

    links = links_in(client.get(url("jobattempt", "errors")))

    assert any(link.startswith(url("completedjob", "redrive")) for link in links) is may_view
