"""Job names across releases and over a week, and the pages of their list."""

from __future__ import annotations

from datetime import timedelta

import psycopg
import pytest
from django.db import connection

from django_pgjobs.admin.common import timeouts
from django_pgjobs.conf.releases import checksum_packages, release_or_checksum
from django_pgjobs.maintenance.statistics import MinutePruner
from django_pgjobs.models.job_names import JobPeriod
from django_pgjobs.monitoring.job_figures import WEEK, Figures, Percentiles
from django_pgjobs.store.monitoring.statistics import MinuteCount, count_minute
from tests import factories
from tests.admin.conftest import url
from tests.admin.navigation import path

pytestmark = pytest.mark.django_db

LIMITED = {"OPERATOR_TENANTS": "tests.operators.only_tenant_7"}


def period(name, release, start, *, completed=100, failed=0, seconds=1.0, minute=0):
    return JobPeriod(
        job_name=name,
        release=release,
        period=start,
        first_seen=start + timedelta(minutes=minute),
        completed=completed,
        failed=failed,
        dead=0,
        microseconds=round(completed * seconds * 1e6),
    )


@pytest.fixture
def ran():
    """Return a function that stores what a release did some hours ago."""
    now = factories.server_now().replace(minute=0, second=0, microsecond=0)

    def ran(release, hours, name="tests.noop", **figures):
        period(name, release, now - timedelta(hours=hours), **figures).save()

    return ran


def listed(client, **query):
    return client.get(url("activejob", "names"), query)


def names(client, **query):
    return [row["name"] for row in listed(client, **query).context["rows"]]


def compared(client):
    change = listed(client, order="slower").context["rows"][0]["change"]
    return change.before.name, change.after.name


def test_names_are_sorted_by_their_change_and_few_samples_come_last(viewer, ran):
    after = {
        "rare": {"completed": 2, "failed": 7, "seconds": 50},
        "doubled": {"seconds": 2, "failed": 20},
        "tripled": {"seconds": 3},
        "faster": {"seconds": 0.5, "failed": 100},
        "same": {"completed": 5_000},
    }
    for name, figures in after.items():
        ran("1", 100, name)
        ran("2", 1, name, **figures)

    assert names(viewer, order="slower")[:5] == ["tripled", "doubled", "same", "faster", "rare"]
    assert names(viewer, order="failing")[:5] == ["faster", "doubled", "same", "tripled", "rare"]
    assert "+200 %" in listed(viewer, order="slower").text
    assert names(viewer, order="unknown")[0] == "same"


def test_noise_is_no_change(viewer, ran):
    for name, before, after in (("quick", 0.001, 0.004), ("slow", 10, 11)):
        ran("1", 2, name, seconds=before, failed=1)
        ran("2", 1, name, seconds=after, failed=3)

    changes = [row["change"] for row in listed(viewer).context["rows"][:2]]

    assert [(one.slowdown, one.failure_rise) for one in changes] == [(0, 0)] * 2


def test_a_rolling_deploy_and_its_rollback(viewer, ran, settings):
    ran("old", 5)
    ran("new", 5, minute=9)
    ran("new", 4)
    ran("old", 4, minute=1)
    assert compared(viewer) == ("old", "new")
    assert viewer.get(path("name")).context["marks"].count("M") == 1

    settings.PGJOBS = {"RELEASE": "old"}
    assert compared(viewer) == ("new", "old")

    settings.PGJOBS = {}
    ran("old", 3)
    assert compared(viewer) == ("new", "old")
    assert viewer.get(path("name")).context["marks"].count("M") == 2


def test_a_short_lived_or_unknown_release_is_not_the_baseline(viewer, ran):
    ran("1", 4)
    ran("", 3)
    ran("2", 2, completed=1)
    ran("3", 1, completed=0, failed=20)

    assert compared(viewer) == ("1", "3")


def test_releases_are_hidden_from_users_who_see_only_some_jobs(viewer, client_of, ran, settings):
    for name in ("tests.noop", "secret"):
        ran("secret 1", 2, name)
        ran("secret 2", 1, name)

    assert "secret" not in listed(client_of("view_activejob"), order="slower").text
    settings.PGJOBS = LIMITED
    page = listed(viewer, order="slower")
    assert not page.context["order"]
    assert not any(row["change"] for row in page.context["rows"])
    assert "secret" not in page.text
    assert "secret" not in viewer.get(path("name") + "&span=week").text


def test_percentiles_cover_the_visible_completed_jobs(viewer, settings):
    end, second = factories.server_now() - timedelta(days=3), timedelta(seconds=1)
    own = {"job_name": "tests.noop", "completed_at": end}
    for seconds in range(1, 21):
        factories.completed_job(tenant_id=7, locked_at=end - seconds * second, **own)
    factories.completed_job(tenant_id=8, locked_at=end - 99 * second, **own)
    factories.dead_job(tenant_id=7, locked_at=end - 99 * second, **own)
    settings.PGJOBS = LIMITED

    week = viewer.get(path("name") + "&span=week").context

    assert week["percentiles"] == Percentiles(20, 10 * second, 19 * second)
    assert week["total"].completed == 20
    assert viewer.get(path("name")).context["percentiles"] is None


def test_a_week_is_kept_in_few_rows(viewer):
    start = WEEK.read_start() + timedelta(days=1)
    times = [start + timedelta(minutes=30 * n) for n in range(24)]
    JobPeriod.objects.bulk_create(
        period("tests.noop", "1" if time < times[15] else "2", time, failed=1) for time in times
    )

    while MinutePruner().run_once(connection, batch_size=5).is_full:
        pass

    week = viewer.get(path("name") + "&span=week").context
    assert JobPeriod.objects.count() == 3
    assert week["total"] == Figures(2_400, 24, 0, 2_400_000_000)
    assert sum("1,200 completed" in bar[0] for bar in week["counts_chart"].bars) == 2
    assert (week["releases"][0].first_seen, week["marks"].count("M")) == (times[15], 1)
    assert not viewer.get(path("name")).context["marks"]


@pytest.mark.django_db(transaction=True)
def test_merging_skips_locked_rows(conninfo):
    start = WEEK.read_start() + timedelta(days=1)
    JobPeriod.objects.bulk_create(
        period(name, "1", start + timedelta(hours=hours), failed=hours)
        for name in ("whole", "part", "free")
        for hours in (0, 1)
    )
    with psycopg.connect(conninfo) as holder, psycopg.connect(conninfo) as maintenance:
        holder.execute(
            "SELECT FROM pgjobs_job_periods "
            "WHERE (job_name, failed) IN (('whole', 0), ('part', 1)) FOR UPDATE"
        )
        maintenance.execute("SET lock_timeout = '5s'")
        MinutePruner().run_once(maintenance, batch_size=10)

    assert JobPeriod.objects.get(completed=200).job_name == "free"


def test_the_charts_include_failures(viewer, ran):
    ran("1", 1, completed=2, failed=126)
    count_minute(connection, [MinuteCount("default", completed=2, failed=100, dead=26)])
    connection.cursor().execute("UPDATE queue_minutes SET minute = minute - interval '5 min'")

    for page in (path("name"), url("queueconfig", "change", "default")):
        assert "2 completed, 126 failed" in viewer.get(page).text


@pytest.mark.slow
def test_every_name_is_reachable(viewer, monkeypatch):
    monkeypatch.setattr(timeouts, "STATEMENT_TIMEOUT", "0")
    now, every = factories.server_now(), [f"job{n:04}" for n in range(5_000)]
    JobPeriod.objects.bulk_create(period(name, "1", now) for name in every)

    assert '?q=job&amp;p=2" rel="next"' in listed(viewer, q="job").text
    assert names(viewer, p=50) == every[-100:]
    assert names(viewer, p="x") == every[:100]
    assert names(viewer, q=" JOB4321") == ["job4321"]
    assert names(viewer, q="\0", p=99) == []


def test_the_checksum_changes_only_with_the_code(tmp_path_factory, monkeypatch):
    def checksum(changed):
        host = tmp_path_factory.mktemp("host")
        for name in ("__init__", "sub/__init__", "sub/mail", "local_settings", "uploads/file"):
            file = host / "checksummed" / f"{name}.py"
            file.parent.mkdir(exist_ok=True)
            file.write_text(f"raise SystemExit({name == changed})")
        (host / "checksummed/broken.py").symlink_to("missing")
        monkeypatch.syspath_prepend(host)
        return checksum_packages(["checksummed", "missing", ""])

    assert checksum(None) == checksum("local_settings") == checksum("uploads/file")
    assert checksum(None) != checksum("sub/mail")
    assert release_or_checksum() != checksum_packages([])
