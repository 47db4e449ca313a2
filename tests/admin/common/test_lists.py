"""Lists: columns, filters, search, pagination and export."""

from __future__ import annotations

import csv
import io
import re
from datetime import UTC, datetime, timedelta

import pytest
from django.contrib import admin
from django.db import connection
from django.db.models import Count, F

from django_pgjobs.admin.common import keysets
from django_pgjobs.admin.common.base import ListPage
from django_pgjobs.admin.jobs import counts, list_page
from django_pgjobs.admin.jobs.lists import LISTS_BY_STATE, STATE_DESCRIPTIONS
from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt
from tests import factories
from tests.admin.conftest import MODELS, agree, url
from tests.admin.navigation import ATTEMPTS, JOBS, follow, ids

pytestmark = pytest.mark.django_db


@pytest.fixture
def small_pages(monkeypatch):
    """Show two jobs on a page."""
    monkeypatch.setattr(list_page, "PAGE", 2)


@pytest.fixture
def short_scans(monkeypatch):
    """Examine three rows per scan when no index covers the filter."""
    monkeypatch.setattr(keysets, "EXAMINED_AT_MOST", 3)


def one_of_each():
    """Create a job in each state, and return them by state."""
    return {
        "running": factories.running_job(progress={"current": 31, "total": 50}),
        "pending": factories.pending_job(),
        "scheduled": factories.scheduled_job(),
        "failed": factories.failed_job(),
        "retryable": factories.waiting_job("retryable", due_in=timedelta(hours=1)),
        "blocked": factories.ActiveJobFactory(status="blocked", held_by="breaker bank"),
        "completed": factories.completed_job(),
        "dead": factories.dead_job(),
        "cancelled": factories.cancelled_job(),
    }


@pytest.mark.parametrize("model", MODELS)
def test_an_empty_list_is_shown(viewer, model):
    assert viewer.get(url(model)).status_code == 200


@pytest.mark.slow
def test_times_outside_pythons_range_do_not_break_the_pages(viewer):
    job, dead = factories.pending_job(), factories.dead_job()
    with connection.cursor() as cursor:
        cursor.execute(
            "UPDATE jobs_active SET expires_at = 'infinity', scheduled_at = '20000-1-1'"
        )
        cursor.execute("UPDATE jobs_completed SET expires_at = '-infinity'")

    for model, key in (("activejob", job.pk), ("completedjob", dead.pk)):
        assert viewer.get(url(model)).status_code == 200
        assert viewer.get(url(model, "change", key)).status_code == 200


@pytest.mark.slow
def test_each_state_has_a_tab_with_a_count_and_a_list(viewer):
    jobs = one_of_each()
    tabs = viewer.get(JOBS).context["tabs"]

    assert [tab.count for tab in tabs] == [None, *"111111111"]
    for tab in (tab for tab in tabs if tab.count == "1"):
        response = viewer.get(JOBS + tab.url)
        assert ids(response) == [jobs[tab.url.removeprefix("?status=")].pk]
        assert [one.label for one in response.context["tabs"] if one.is_current] == [tab.label]


def test_a_rare_state_has_a_tab_only_while_it_has_jobs_or_is_open(viewer):
    def labels(**query):
        return [tab.label for tab in viewer.get(JOBS, query).context["tabs"]]

    assert labels() == ["All", "Running", "Pending", "Retrying", "Completed", "Dead"]
    assert "Blocked" in labels(status="blocked")
    factories.scheduled_job()
    assert "Scheduled" in labels()


def test_each_state_is_explained_on_its_list_and_its_badge(viewer):
    factories.pending_job()

    for state in LISTS_BY_STATE:
        assert f">{STATE_DESCRIPTIONS[state]}</p>" in viewer.get(JOBS, {"status": state}).text
    assert f'pg-pending" title="{STATE_DESCRIPTIONS["pending"]}"' in viewer.get(JOBS).text


def test_the_retrying_list_offers_to_retry_all(operator):
    job, later = factories.failed_job(), factories.scheduled_job()
    listed = operator.get(JOBS, {"status": "failed"})
    button = listed.context["acts"][0]
    assert button.label_of_all == "Retry all 1…"

    agree(operator, operator.get(button.address_of_all))

    due = ActiveJob.objects.filter(scheduled_at__lte=factories.server_now())
    assert [one.pk for one in due.filter(pk__in=[job.pk, later.pk])] == [job.pk]


def test_the_all_tab_shows_jobs_of_both_tables_with_their_details(viewer):
    jobs = one_of_each()

    response = viewer.get(JOBS)

    assert ids(response) == sorted((job.pk for job in jobs.values()), reverse=True)
    text = response.content.decode()
    for words in ("breaker bank", "ValueError", "no worker"):
        assert words in text
    assert set(re.findall(r"(retries|starts) in (?:1 h|59 min)", text)) == {"retries", "starts"}


def test_a_job_that_finishes_while_the_list_is_read_is_shown_once(viewer):
    waiting = [factories.pending_job().pk]
    job_id = waiting[0]

    def finish_before_the_history_is_read(execute, sql, *args):
        if waiting and 'FROM "jobs_completed"' in sql:
            ActiveJob.objects.filter(pk=waiting.pop()).delete()
            factories.completed_job(pk=job_id)
        return execute(sql, *args)

    with connection.execute_wrapper(finish_before_the_history_is_read):
        rows = viewer.get(JOBS).context["rows"]

    assert [(job.pk, job.status) for job, *_ in rows] == [(job_id, "completed")]


def test_a_count_stops_at_a_limit(viewer, monkeypatch):
    monkeypatch.setattr(counts, "COUNTED_AT_MOST", 2)
    factories.pending_jobs(4)

    tabs = viewer.get(JOBS).context["tabs"]

    assert {tab.label: tab.count for tab in tabs}["Pending"] == "2+"


@pytest.mark.slow
def test_the_whole_history_is_counted_roughly_and_each_state_by_itself(viewer, monkeypatch):
    monkeypatch.setattr(counts, "COUNTED_AT_MOST", 20)
    for status in ["cancelled"] * 3 + ["dead"]:
        factories.CompletedJobFactory(status=status, queue_name="mail")
    factories.CompletedJobFactory(status="completed", queue_name="mail")

    def counted(**query):
        tabs = {tab.label: tab.count for tab in viewer.get(JOBS, query).context["tabs"]}
        return tabs["Completed"], tabs["Dead"], tabs["Cancelled"]

    assert counted() == ("1", "1", "2+")
    assert counted(queue="mail") == ("1", "1", "3")


def test_a_dead_job_marks_an_incomplete_count_of_similar_jobs(viewer, monkeypatch):
    monkeypatch.setattr(counts, "COUNTED_AT_MOST", 20)
    job, *_ = [factories.dead_job(fingerprint="f") for _ in range(4)]

    assert "2+ other jobs" in viewer.get(url("completedjob", "change", job.pk)).text


@pytest.mark.slow
@pytest.mark.usefixtures("small_pages")
@pytest.mark.parametrize("status", ["completed", "dead", ""])
def test_pages_include_jobs_that_finished_out_of_id_order(viewer, monkeypatch, status):
    monkeypatch.setattr(keysets, "EXAMINED_AT_MOST", 60)
    now = factories.server_now()
    jobs = [
        factories.CompletedJobFactory(status=status or "dead", completed_at=now - timedelta(days))
        for days in (0, 9, 1, 0, 30, 2, 0, 5)
    ]

    assert on_all_pages(viewer, status) == [job.pk for job in reversed(jobs)]


@pytest.mark.slow
@pytest.mark.usefixtures("small_pages")
@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize("status", ["dead", "scheduled"])
def test_no_job_is_lost_in_the_hour_that_repeats_when_dst_ends(viewer, settings, request, status):
    first = datetime(2040, 10, 28, 0, 10, tzinfo=UTC)
    times = [first + timedelta(minutes=15 * number) for number in range(7)]
    if status == "dead":
        jobs = [factories.CompletedJobFactory(status=status, completed_at=at) for at in times]
        jobs.reverse()
    else:
        jobs = [factories.scheduled_job(scheduled_at=at) for at in times]
    settings.USE_TZ, settings.TIME_ZONE = False, "Europe/Berlin"
    connection.close()
    request.addfinalizer(connection.close)

    assert on_all_pages(viewer, status) == [job.pk for job in jobs]


@pytest.mark.slow
def test_the_list_and_the_job_agree_that_an_unresponsive_worker_serves_no_queue(viewer):
    last_seen = factories.server_now() - timedelta(seconds=31)
    factories.JobWorkerFactory(heartbeat_at=last_seen, queues=["default"])
    job = factories.pending_job()

    conditions = viewer.get(url("activejob", "change", job.pk)).context["conditions"]

    (unmet,) = [one for one in conditions if one.is_met is False]
    assert "no worker" in viewer.get(JOBS, {"status": "pending"}).text
    assert "worker" in unmet.need.lower()


def on_all_pages(client, status):
    """Return the ids of a list, page after page."""
    found, path = [], f"?status={status}"
    while path:
        page = client.get(JOBS + path)
        found, path = found + ids(page), page.context["next"]
    return found


@pytest.mark.slow
@pytest.mark.usefixtures("small_pages")
@pytest.mark.parametrize("status", ["running", "pending", "scheduled", "blocked", "dead", None])
def test_every_job_is_on_one_page_of_its_list(viewer, status):
    make = {
        "running": factories.running_job,
        "scheduled": factories.scheduled_job,
        "blocked": lambda: factories.ActiveJobFactory(status="blocked", held_by="limit a"),
        "dead": factories.dead_job,
    }.get(status, factories.pending_job)
    jobs = [make().pk for _ in range(5)]
    if status is None:
        jobs += [factories.completed_job().pk for _ in range(3)]
        jobs += [factories.pending_job().pk]

    response = viewer.get(JOBS, {"status": status or ""})
    seen = ids(response)
    while response.context["next"]:
        factories.pending_job(job_name="tests.later")
        response = follow(viewer, response)
        seen += ids(response)

    assert len(seen) == len(set(seen))
    assert set(seen) >= set(jobs)
    assert status != "dead" or seen == jobs[::-1]


@pytest.mark.slow
@pytest.mark.usefixtures("short_scans")
def test_a_rare_match_is_found_by_continuing_a_limited_scan(operator):
    wanted = [factories.pending_job(payload={"order_id": 7}).pk]
    wanted += [factories.completed_job(payload={"order_id": 7}).pk]
    factories.pending_jobs(4)
    CompletedJob.objects.bulk_create(factories.CompletedJobFactory.build_batch(7))

    pages = [operator.get(JOBS, {"q": "order_id=7"})]
    while pages[-1].context["next"]:
        pages.append(follow(operator, pages[-1]))

    assert pages[0].context["is_cut"]
    assert 'rel="next"' in pages[0].text
    assert [ids(page) for page in pages] == [[], [wanted[0]], [wanted[1]]]


@pytest.mark.usefixtures("short_scans")
def test_running_jobs_are_found_however_many_jobs_are_newer(viewer):
    wanted = factories.running_job(queue_name="email")
    factories.pending_jobs(5)

    response = viewer.get(JOBS, {"status": "running", "queue": "email"})

    assert (ids(response), response.context["next"]) == ([wanted.pk], None)


@pytest.mark.slow
@pytest.mark.parametrize(
    "search",
    [
        "{id}",
        "#{id}",
        " id:{id} ",
        "job:tests.wanted",
        "wanted",
        "TESTS want",
        'job:"tests.wanted" queue:bulk',
        "tenant:7",
        'tenant:7 key:"order 17"',
        "order_id=88412",
        'note="two words" order_id=88412',
        "price=12.50",
        "tag:vip",
        'tag:vip tag:"two words"',
    ],
)
def test_a_search_finds_jobs_of_both_tables(operator, search):
    fields = {"job_name": "tests.wanted", "queue_name": "bulk", "tenant_id": 7}
    fields |= {"idempotency_key": "order 17", "meta": {"tags": ["vip", "two words"]}}
    payload = {"order_id": 88412, "note": "two words", "price": {"$decimal": "12.50"}}
    wanted = [
        make(payload=payload, **fields).pk
        for make in (factories.pending_job, factories.completed_job)
    ]
    factories.pending_job(payload={"order_id": 8841}, meta={"tags": ["vi"]})
    factories.completed_job(payload={"id": 88412})

    found = [ids(operator.get(JOBS, {"q": search.format(id=job)})) for job in wanted]

    assert found == ([[job] for job in wanted] if "{id}" in search else [wanted[::-1]] * 2)


def test_searching_payloads_needs_the_payload_permission(viewer):
    factories.pending_job(payload={"order_id": 7}, meta={"tags": ["vip"]})

    for search in ("order_id=7", "tag:vip"):
        response = viewer.get(JOBS, {"q": search})
        assert ids(response) == []
        assert "payloads" in response.context["problem"]


@pytest.mark.parametrize(
    "search",
    [
        "send mail",
        "9" * 19,
        "9" * 5000,
        "-1",
        "id:abc",
        "tenant:99999999999999999999",
        "payload:secret",
        "job:",
        '"',
        "'",
        'job:"a\' OR 1=1 --"',
        "id:1 id:2",
        "\u0661\u0662",
        "\N{GRINNING FACE}",
        "%",
        "a=" + "9" * 5000,
        "a=NaN",
        "a=1e999",
        "key:\\",
    ],
)
def test_an_invalid_search_finds_nothing(operator, search):
    factories.running_job(attempt=2)
    factories.completed_job()

    for path in (JOBS, ATTEMPTS):
        response = operator.get(path, {"q": search})
        assert (response.status_code, ids(response)) == (200, [])


def test_a_search_with_nul_is_rejected_with_a_message(viewer):
    problem = viewer.get(JOBS, {"q": "job:\x00"}).context["problem"]

    assert problem == "Null characters are not allowed."


def test_an_unknown_search_prefix_is_explained(viewer):
    problem = viewer.get(JOBS, {"q": "payload:secret"}).context["problem"]

    assert "payload:secret" in problem
    assert "id:, job:, queue:, tenant:, batch:, key:, fingerprint:, tag:" in problem


@pytest.mark.parametrize(
    "after",
    [
        "abc",
        "[1]",
        "[" * 9999,
        *(f'{{"activejob":[{key}]}}' for key in ("", '"x"', "null", "9" * 30, '"\\u0000"')),
    ],
)
def test_a_broken_position_leads_to_the_first_page(viewer, after):
    job = factories.pending_job()

    assert ids(viewer.get(JOBS, {"after": after})) == [job.pk]


def test_a_filter_by_a_name_that_this_process_does_not_know_works(viewer):
    job = factories.pending_job(queue_name="of another site")
    factories.pending_job()

    response = viewer.get(JOBS, {"queue": "of another site"})

    assert ids(response) == [job.pk]
    assert '<option value="of another site" selected>' in response.content.decode()


def test_the_period_filter_leaves_out_jobs_that_finished_earlier(viewer):
    old = factories.server_now() - timedelta(days=2)
    factories.dead_job(completed_at=old)
    unfinished, new = factories.failed_job(created_at=old), factories.dead_job()

    assert ids(viewer.get(JOBS, {"since": "day"})) == [new.pk, unfinished.pk]


def test_a_list_is_exported_as_csv(operator, viewer):
    job = factories.dead_job(payload={"note": "x"}, error_message="=1+1", tenant_id=7)
    factories.pending_job()
    query = {"status": "dead", "csv": "1"}

    files = [
        list(csv.DictReader(io.StringIO(client.get(JOBS, query).getvalue().decode())))
        for client in (operator, viewer)
    ]

    ((full,), (public,)) = files
    assert (full["id"], full["tenant_id"], full["payload"]) == (str(job.pk), "7", '{"note": "x"}')
    # Escaped, so that an error message can't inject a spreadsheet formula.
    assert full["error_message"] == "'=1+1"
    assert not {"payload", "error_message"} & public.keys()


def test_a_list_of_attempts_continues_within_a_job(viewer, monkeypatch):
    monkeypatch.setattr(admin.site._registry[JobAttempt], "list_per_page", 2)
    jobs = [factories.failed_job(attempt=attempt) for attempt in (2, 1)]
    expected = [(jobs[1].pk, 1), (jobs[0].pk, 2), (jobs[0].pk, 1)]

    first = viewer.get(ATTEMPTS)
    second = viewer.get(ATTEMPTS + first.context["cl"].older)

    rows = [*first.context["cl"].result_list, *second.context["cl"].result_list]
    assert [(row.job_id, row.claim) for row in rows] == expected


@pytest.mark.parametrize(
    ("model", "query"),
    [
        ("jobattempt", {"before": "1"}),
        ("jobattempt", {"before": "9" * 30}),
    ],
)
def test_an_invalid_url_leads_back_to_the_list(viewer, model, query):
    response = viewer.get(url(model), query)

    assert (response.status_code, response["Location"]) == (302, url(model) + "?e=1")


def fields():
    """Return every field of every model of ours that Django lists."""
    # Lists with their own template don't use Django's lookups.
    drawn = {"activejob", "completedjob", "auditentry", "databasestate"}
    for model, page in admin.site._registry.items():
        if model._meta.model_name in set(MODELS) - drawn and not isinstance(page, ListPage):
            yield from ((model._meta.model_name, field.name) for field in model._meta.fields)


@pytest.mark.parametrize(("model", "field"), sorted(fields()))
def test_the_url_cannot_filter_by_a_column(operator, model, field):
    lookups = ["", "__startswith", "__contains", "__gt", "__isnull", "__in", "__a__startswith"]

    for lookup in lookups:
        # The redirect comes from one of our own filters, which rejects the value.
        response = operator.get(url(model), {field + lookup: "1"})
        assert response.status_code == 400 or response["Location"] == url(model) + "?e=1", lookup


def test_the_url_of_the_job_list_cannot_filter_by_a_column_either(operator):
    job = factories.pending_job(payload={"token": "a"})
    names = [one.name for one in job._meta.fields if one.name != "status"]
    lookups = ("", "__startswith", "__contains", "__gt", "__isnull", "__token__startswith")

    response = operator.get(JOBS, {name + lookup: "z" for name in names for lookup in lookups})

    assert ids(response) == [job.pk]


@pytest.mark.slow
def test_invalid_ids_redirect_or_are_not_found(operator):
    for model in ("activejob", "completedjob", "tenantconfig", "cronschedule"):
        for key in ("abc", "9" * 30, "9" * 5000, "%00", "-1", "1.5"):
            response = operator.get(url(model, "change", 1).replace("/1/", f"/{key}/"))
            assert response.status_code in {302, 404}, (model, key)
    for model in ("queueconfig", "jobworker"):
        response = operator.get(url(model, "change", 1).replace("/1/", "/a%00b/"))
        assert response.status_code in {302, 404}, model


@pytest.mark.slow
def test_a_list_says_why_it_offers_no_action_on_all_matching_jobs(operator, small_pages):
    factories.pending_jobs(3, job_name="tests.noop")

    by_part = operator.get(JOBS, {"status": "pending", "q": "noo"}).text
    by_name = operator.get(JOBS, {"status": "pending", "job": "tests.noop"}).text

    assert ("Cancel all" in by_part, "filter only by" in by_part) == (False, True)
    assert ("Cancel all" in by_name, "filter only by" in by_name) == (True, False)


@pytest.mark.slow
@pytest.mark.parametrize(
    "change",
    [
        lambda rows: rows.annotate(total=Count("id")),
        lambda rows: rows.annotate(total=Count("id")).filter(total=1),
        lambda rows: rows.annotate(double=F("id") * 2).distinct(),
    ],
    ids=["aggregate", "having", "distinct"],
)
@pytest.mark.usefixtures("small_pages")
def test_a_project_may_annotate_the_jobs(operator, monkeypatch, change):
    pending = factories.pending_job()
    dead = [factories.dead_job(fingerprint="f").pk for _ in range(3)]
    for model in (ActiveJob, CompletedJob):
        page = admin.site.get_model_admin(model)
        original = page.get_queryset
        monkeypatch.setattr(page, "get_queryset", lambda request, of=original: change(of(request)))

    assert ids(operator.get(JOBS)) == dead[:0:-1]
    assert ids(operator.get(JOBS, {"status": "pending"})) == [pending.pk]
    assert ids(operator.get(JOBS, {"q": dead[0]})) == dead[:1]
    tabs = operator.get(JOBS, {"status": "dead"}).context["tabs"]
    assert [tab.count for tab in tabs if tab.is_current] == ["3"]
    assert operator.get(url("completedjob", "change", dead[0])).context["others"]["count"] == 2
    assert operator.get(url("completedjob", "history", dead[0])).status_code == 200
    assert len(operator.get(url("completedjob", "redrive"), {"id": dead}).context["samples"]) == 3


def test_a_position_with_invalid_unicode_leads_to_the_first_page(operator):
    job = factories.pending_job()
    after = r'{"activejob":[1,"\ud800",0,0,1]}'

    assert ids(operator.get(JOBS, {"status": "pending", "after": after})) == [job.pk]
