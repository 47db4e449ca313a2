"""A job's page: its history, its links, and fields that need a permission."""

from __future__ import annotations

import json
import re
from html.parser import HTMLParser

import pytest
from django.contrib import admin

from django_pgjobs.arguments.payloads import encode_not_stored
from django_pgjobs.models import JobAttempt, JobWorker
from tests import factories
from tests.admin.conftest import MODELS, VIEW_ALL, url
from tests.admin.rows import worker
from tests.app.jobs import noop

pytestmark = pytest.mark.django_db

SECRET = "sk-live-7"


def page_of(client, model, key, **options):
    """Return the text of the page of a row."""
    response = client.get(url(model, "change", admin.utils.quote(key)), **options)
    assert response.status_code == 200
    return response.content.decode()


def test_the_page_of_a_job_shows_its_events_oldest_first(viewer):
    job = factories.dead_job(attempt=3)
    factories.dead_job(attempt=1)

    events = viewer.get(url("completedjob", "change", job.pk)).context["events"]

    assert [event.text for event in events] == [
        "Enqueued",
        "attempt 1 failed",
        "attempt 2 failed",
        "attempt 3 failed",
    ]


@pytest.mark.slow
def test_the_page_of_a_job_shows_the_newest_of_very_many_attempts(viewer):
    job = factories.failed_job(attempt=101, max_attempts=500)

    response = viewer.get(url("activejob", "change", job.pk))

    events = [event.text for event in response.context["events"]]
    assert events[1:-1] == [f"attempt {n} failed" for n in range(2, 102)]
    assert "102 of 500" in events[-1]
    assert "Only the newest attempts are shown." in response.content.decode()


def test_the_page_of_an_unfinished_job_says_what_it_needs_to_run(viewer):
    factories.PausedQueueFactory(queue_name="email", paused_by="anna")
    job = factories.pending_job(queue_name="email")

    conditions = viewer.get(url("activejob", "change", job.pk)).context["conditions"]

    # Due, not blocked, queue active, worker available, breaker closed, below cap, next in line.
    assert [one.is_met for one in conditions] == [True, True, False, False, True, True, None]
    assert "anna" in conditions[2].reasons[0]


@pytest.mark.parametrize(
    ("make", "headline"),
    [
        (factories.failed_job, r"1 of 3 .*Retries in 1 h"),
        (factories.dead_job, r"^Dead .* 3 attempts"),
        (factories.running_job, r"^Running for \d+ s"),
        (factories.scheduled_job, r"^Starts in 1 h"),
        (factories.completed_job, r"^Completed .* 1 min"),
        (factories.cancelled_job, r"^Cancelled .* ago"),
        (factories.pending_job, r"^Pending for \d"),
    ],
)
def test_the_page_of_a_job_starts_with_a_headline(viewer, make, headline):
    job = make()

    found = viewer.get(url(job._meta.model_name, "change", job.pk)).context["headline"]

    assert re.search(headline, found.text)


@pytest.mark.slow
def test_a_link_to_a_job_shows_it_whichever_table_it_is_in(viewer):
    for job in (factories.completed_job(), factories.pending_job()):
        for model in ("activejob", "completedjob"):
            assert viewer.get(url(model, "change", job.pk)).context["job"] == job


TRACEBACK = """Traceback (most recent call last):
  File "/srv/shop/.venv/lib/python3.13/site-packages/httpx/_client.py", line 1, in send
    raise ReadTimeout
httpx.ReadTimeout

The above exception was the direct cause of the following exception:

Traceback (most recent call last):
  File "/srv/shop/billing/jobs.py", line 41, in charge_card
    receipt = gateway.charge(order)
              ^^^^^^^^^^^^^^^^^^^^^
  File "/srv/shop/.venv/lib/python3.13/site-packages/bank/api.py", line 7, in charge
    raise GatewayTimeout("no answer")
bank.api.GatewayTimeout: no answer
"""


@pytest.mark.slow
def test_an_error_is_shown_with_the_projects_own_frames(operator, viewer):
    job = factories.failed_job()
    error = {"error_class": "bank.api.GatewayTimeout", "error_message": "no answer"}
    JobAttempt.objects.filter(job_id=job.pk).update(traceback=TRACEBACK, **error)

    full, public = (
        client.get(url("activejob", "change", job.pk)).context["failure"]
        for client in (operator, viewer)
    )

    (frame,) = full.frames
    assert (frame.path, frame.line, frame.function) == (
        "/srv/shop/billing/jobs.py",
        41,
        "charge_card",
    )
    assert (full.text, full.count) == ("GatewayTimeout: no answer", 3)
    assert (public.text, public.frames, public.traceback) == ("GatewayTimeout", [frame], None)


def test_the_page_of_a_job_links_to_its_dependencies_and_dependents(viewer):
    parent = noop.enqueue()
    job = noop.using(after=parent).enqueue()
    child = noop.using(after_ended=job).enqueue()

    relatives = viewer.get(url("activejob", "change", job.id)).context["relatives"]

    assert [(one.link.id, one.link.is_parent) for one in relatives.direct] == [
        (parent.id, True),
        (child.id, False),
    ]


def test_a_missing_job_redirects_to_the_admin_index(viewer):
    response = viewer.get(url("activejob", "change", 10**9))

    assert response["Location"] == "/admin/"


def test_a_link_does_not_reach_a_table_that_the_user_may_not_view(client_of):
    job = factories.completed_job()

    response = client_of("view_activejob").get(url("activejob", "change", job.pk))

    assert response["Location"] == "/admin/"


def test_the_list_of_attempts_links_to_the_job(viewer, client_of):
    job = factories.failed_job()

    link = f'<a href="{url("activejob", "change", job.pk)}">{job.pk}</a>'
    assert link in viewer.get(url("jobattempt")).content.decode()

    narrow = client_of("view_jobattempt").get(url("jobattempt")).content.decode()
    assert (str(job.pk) in narrow, "/activejob/" in narrow) == (True, False)


def test_there_is_no_page_of_one_attempt(operator):
    factories.failed_job()

    for path in ("1/", "1/change/", "1/history/", "1/delete/", "add/"):
        assert operator.get(url("jobattempt") + path).status_code == 404


def secret_rows():
    """Write a secret into every private column."""
    private = {"payload": {"api_key": SECRET}, "meta": {"m": SECRET}}
    active = factories.pending_job(**private)
    dead = factories.dead_job(result={"r": SECRET}, error_message=SECRET, attempt=1, **private)
    completed = factories.completed_job(log=SECRET)
    factories.JobAttemptFactory(
        job_id=active.pk, error_class="ValueError", error_message=SECRET, traceback=SECRET
    )
    logged = factories.failed_job()
    JobAttempt.objects.filter(job_id=logged.pk).update(log=SECRET)
    schedule = factories.CronScheduleFactory(payload=private["payload"])
    running = factories.running_job(progress={"current": 1, "message": SECRET})
    return (
        ("activejob", active.pk),
        ("activejob", logged.pk),
        ("completedjob", dead.pk),
        ("cronschedule", schedule.pk),
        ("activejob", running.pk),
        ("completedjob", completed.pk),
    )


@pytest.mark.slow
def test_payloads_results_and_errors_are_hidden(client_of):
    pages = secret_rows()
    editor = client_of(*VIEW_ALL, "change_cronschedule", "add_cronschedule", "run_schedule")

    texts = [page_of(editor, model, key) for model, key in pages]
    texts += [editor.get(url(model)).content.decode() for model in MODELS]

    assert not [text for text in texts if SECRET in text]
    assert "ValueError" in texts[0]


@pytest.mark.slow
def test_payloads_results_and_errors_are_shown_to_those_who_may_see_them(client_of):
    pages = secret_rows()
    client = client_of(*VIEW_ALL, "view_payload")

    counts = [page_of(client, model, key).count(SECRET) for model, key in pages]

    assert all(counts)


class Outline(HTMLParser):
    """The elements of a page and the names of their attributes, and the URLs in them."""

    def __init__(self, text):
        super().__init__()
        self.elements, self.urls = [], []
        self.feed(text)

    def handle_starttag(self, tag, attrs):
        self.elements.append((tag, *sorted(name for name, _value in attrs)))
        self.urls += [value or "" for name, value in attrs if name in {"href", "src", "action"}]


HOSTILE = (
    "<script>alert(1)</script>",
    '"><img src=x onerror=alert(1)>',
    "' onmouseover='alert(1)",
    "javascript:alert(1)",
    "</pre></td></script><b>x</b>",
    "{{ 7|add:7 }}{% load x %}&lt;b&gt;",
)


def fill(text):
    """Write ``text`` into every text column; return the URLs that show it."""
    short = text[:60]
    names = {"job_name": text, "queue_name": short}
    data = {"payload": {text: [text, {text: text}]}, "meta": {text: text}}
    keys = {"idempotency_key": text, "group_key": text}
    active = factories.running_job(worker=text, **names, **data, **keys)
    failure = {"error_class": text, "error_message": text}
    dead = factories.dead_job(
        attempt=1, locked_by=text, result=[text], **failure, **names, **data, **keys
    )
    for job in (active, dead):
        factories.JobAttemptFactory(
            job_id=job.pk, claim=9, worker_id=text, traceback=text, **failure, **names
        )
    queue = factories.PausedQueueFactory(queue_name=short, paused_by=text, pause_reason=text)
    schedule = factories.CronScheduleFactory(
        name=text,
        job_name=text,
        queue_name=short,
        cron_expression=text,
        timezone=text,
        payload={text: text},
    )
    process = worker(worker_id=text, hostname=text, queues=[text, text])
    pages = {
        "activejob": active.pk,
        "completedjob": dead.pk,
        "queueconfig": queue.pk,
        "cronschedule": schedule.pk,
        "jobworker": process.pk,
    }
    for model, key in pages.items():
        for kind in ("change", "history"):
            yield url(model, kind, admin.utils.quote(key))
    yield url("cronschedule", "delete", schedule.pk)
    # The pause's form asks again for an invalid name, so make the harmless one invalid too.
    yield from (f"{url('queueconfig', page)}?queue={{text}}!" for page in ("pause", "resume"))
    yield url("completedjob", "redrive")
    yield url("activejob", "cancel")
    yield f"{url('jobattempt')}?q={{text}}"
    yield from (url(model) for model in MODELS)
    yield "/admin/"


@pytest.mark.slow
@pytest.mark.parametrize(
    "text",
    [*HOSTILE[:3], *(pytest.param(text, marks=pytest.mark.exhaustive) for text in HOSTILE[3:])],
)
def test_text_of_rows_is_never_markup(operator, text):
    harmless = "x" * len(text)
    plain = outlines(operator, harmless)
    for model in (
        JobWorker,
        *(page for page in admin.site._registry if page._meta.model_name in MODELS),
    ):
        model.objects.all().delete()

    hostile = outlines(operator, text)

    for (path, expected), (_path, found) in zip(plain, hostile, strict=True):
        assert found.elements == expected.elements, path
        assert not [link for link in found.urls if "script:" in link.lower()[:20]], path


def outlines(client, text):
    """Return every page that shows ``text``, and its outline."""
    from urllib.parse import quote

    found = []
    for path in list(fill(text)):
        response = client.get(path.replace("{text}", quote(text)))
        assert response.status_code == 200, path
        found.append((path, Outline(response.content.decode())))
    return found


def test_hostile_text_is_shown_as_it_is(operator):
    job = factories.pending_job(payload={"html": "<script>alert(1)</script>"})

    assert "&lt;script&gt;alert(1)&lt;/script&gt;" in page_of(operator, "activejob", job.pk)


def test_the_page_of_a_job_says_why_its_result_was_not_stored(client_of):
    result = json.loads(encode_not_stored("The result is nan, which JSON does not have."))
    job = factories.completed_job(result=result)

    page = page_of(client_of(*VIEW_ALL, "view_payload"), "completedjob", job.pk)

    assert "The result is nan, which JSON does not have." in page


@pytest.mark.parametrize(
    ("model", "page"),
    [("activejob", "cancel"), ("completedjob", "redrive")],
)
def test_breadcrumbs_have_the_markup_that_this_django_styles(operator, model, page):
    element = re.compile(r'<(\w+) class="breadcrumbs">(.*?)</\1>', re.DOTALL)
    django_own = element.search(operator.get(url(model)).content.decode())
    ours = element.search(operator.get(url(model, page)).content.decode())

    assert ours[1] == django_own[1]
    # One link more: back to the list.
    assert ours[2].count("</a>") == django_own[2].count("</a>") + 1
    assert ours[2].count("</li>") == (4 if "</li>" in django_own[2] else 0)


def test_a_page_needs_no_script(operator):
    job = factories.dead_job()

    text = page_of(operator, "completedjob", job.pk)

    assert "onclick" not in text
    assert '<button class="button">Retry</button>' in text


@pytest.mark.slow
@pytest.mark.parametrize(
    ("said", "shown"),
    [
        ({"current": 40, "total": 1000, "message": "<b>pages</b>"}, "4%, 40 of 1,000 &lt;b&gt;"),
        ({"current": 0.5}, "0.5"),
        ({"current": 3, "total": 0}, "3 of 0"),
    ],
)
def test_the_progress_of_a_running_job_is_shown(client_of, said, shown):
    job = factories.running_job(progress=said)
    client = client_of(*VIEW_ALL, "view_payload")

    assert shown in page_of(client, "activejob", job.pk)
    assert shown in client.get(url("activejob"), {"status": "running"}).content.decode()


@pytest.mark.slow
def test_a_dead_job_leads_to_those_that_died_of_the_same_error(client_of):
    jobs = [factories.dead_job(fingerprint="4be1") for _ in range(3)]
    factories.dead_job(fingerprint="77aa")
    client = client_of(*VIEW_ALL, "redrive_job")

    others = client.get(url("completedjob", "change", jobs[0].pk)).context["others"]

    assert others["count"] == 2
    assert len(client.get(others["url"]).context["rows"]) == 3
    assert client.get(others["redrive"]).context["seen"].count == 3
    page = client_of(*VIEW_ALL).get(url("completedjob", "change", jobs[0].pk))
    assert page.context["others"]["redrive"] is None
