"""What the overview opens with: totals by state, and charts only if they have bars."""

from __future__ import annotations

import re
from datetime import timedelta
from html import unescape

import pytest
from django.db import connection
from django.utils.html import strip_tags

from django_pgjobs.admin.overview import activity
from django_pgjobs.models.steps import JobStep
from django_pgjobs.store.monitoring.statistics import MinuteCount, count_minute
from tests import factories
from tests.admin.navigation import ids
from tests.night import ADMIN

pytestmark = pytest.mark.django_db

HOUR = timedelta(hours=1)


def count_completed(ago):
    """Store a worker's count of one completed job."""
    count_minute(connection, [MinuteCount(str(ago), completed=1)])
    connection.cursor().execute(
        "UPDATE queue_minutes SET minute = minute - %s WHERE queue_name = %s", [ago, str(ago)]
    )


def links_of(client):
    """Return the URL of each total by its text."""
    found = re.search(r'id="totals".*?</ul>', client.get(ADMIN).text, re.S)
    links = re.findall(r'<a href="(.*?)">(.*?)</a>', found[0] if found else "")
    return {strip_tags(text): unescape(url) for url, text in links}


def test_an_idle_site_has_only_the_common_states(viewer):
    assert list(links_of(viewer)) == [
        *("0 Running", "0 Pending", "0 Retrying", "0 Completed in 24 h", "0 Dead in 24 h")
    ]


def test_each_total_leads_to_its_jobs(viewer):
    suspended, _snoozed = (factories.waiting_job("retryable", due_in=HOUR) for _ in range(2))
    step = {
        "tenant_id": 0,
        "position": 1,
        "name": "nap",
        "kind": "sleep",
        "claim": suspended.claims,
    }
    JobStep.objects.create(job_id=suspended.pk, started_at=factories.server_now(), **step)
    factories.ActiveJobFactory(status="blocked", held_by="breaker api")
    for queue in ("default", "email"):
        factories.pending_job(queue_name=queue)
        factories.running_job(queue_name=queue)
    factories.scheduled_job()
    factories.failed_job()
    for finished in (factories.completed_job, factories.dead_job, factories.cancelled_job):
        finished(completed_at=factories.server_now() - 23 * HOUR)
        finished(completed_at=factories.server_now() - 25 * HOUR)
    count_completed(23 * HOUR)
    count_completed(25 * HOUR)

    links = links_of(viewer)

    assert len(links) == 10
    for text, url in links.items():
        assert int(text.split()[0]) == len(ids(viewer.get(url))), text


def test_counting_stops_at_a_limit(viewer, monkeypatch):
    monkeypatch.setattr(activity, "COUNTED_AT_MOST", 2)
    for _ in range(3):
        factories.dead_job()
        factories.cancelled_job()
        factories.scheduled_job()
        factories.ActiveJobFactory(status="blocked", held_by="breaker api")

    assert [text for text in links_of(viewer) if "+" in text] == [
        *("2+ Scheduled", "0+ Retrying", "2+ Blocked", "2+ Dead in 24 h", "2+ Cancelled in 24 h")
    ]


def only_tenant_7(user):
    return [7]


def test_totals_need_the_permission_of_their_list(client_of, viewer, settings):
    assert list(links_of(client_of("view_activejob"))) == ["0 Running", "0 Pending", "0 Retrying"]
    assert links_of(client_of("view_jobworker")) == {}

    settings.PGJOBS = {"OPERATOR_TENANTS": f"{__name__}.only_tenant_7"}

    assert links_of(viewer) == {}


def test_charts_are_folded_until_they_have_enough_bars(viewer):
    def is_open(**query):
        return 'id="charts" open' in viewer.get(ADMIN, query).text

    for minutes in (1, 2, 3, 4):
        count_completed(timedelta(minutes=2 * minutes))
    assert (is_open(), is_open(span="hour")) == (False, True)

    count_completed(timedelta(minutes=10))

    assert is_open()


def test_a_chart_without_bars_is_not_drawn(viewer):
    assert "pg-plot" not in viewer.get(ADMIN).text

    count_completed(timedelta(minutes=5))

    assert viewer.get(ADMIN).text.count("pg-plot") == 1


def test_a_site_without_schedules_has_no_section_for_them(viewer):
    assert "Upcoming schedules" not in viewer.get(ADMIN).text

    factories.CronScheduleFactory()

    assert "Upcoming schedules" in viewer.get(ADMIN).text
