"""Actions, commands, metrics and the admin use all shards, and report one that is down."""

from __future__ import annotations

import json
import re
from datetime import timedelta
from io import StringIO

import pytest
from django.core.files.storage import storages
from django.core.management import CommandError, call_command
from django.db import connections
from prometheus_client import CollectorRegistry

from django_pgjobs import get_job
from django_pgjobs.conf import get_shards
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import OperationError, ShardUnavailable
from django_pgjobs.maintenance.maintainer import Maintainer
from django_pgjobs.models import AuditEntry, CronSchedule, QueueConfig, TenantConfig
from django_pgjobs.monitoring.prometheus import register
from django_pgjobs.operations.actions import cancel, cancel_matching, pause
from django_pgjobs.operations.actions.erasure import Person, erase
from django_pgjobs.operations.actions.schedules import put_schedule
from django_pgjobs.operations.filters import UnfinishedFilter
from django_pgjobs.operations.privacy.sweeping import sweep
from django_pgjobs.shards import ask_each, on_shard
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.admin.conftest import agree
from tests.fixtures.database import database

from .conftest import ABROAD, AT_HOME, alias_for, down, layout
from .jobs import fail, where

ADMIN = "/admin/django_pgjobs/"


def only_abroad(user):
    return [ABROAD]


@pytest.fixture(autouse=True)
def ids(shards):
    """Return the ids of a pending job on "home" and of one on "eu"."""
    return [where.using(tenant=tenant).enqueue(number=42).id for tenant in (AT_HOME, ABROAD)]


def statuses(ids):
    return [get_job(job_id).status for job_id in ids]


def answer_of(*command):
    call_command(*command, "--json", stdout=(out := StringIO()))
    return json.loads(out.getvalue())


def paused():
    return ask_each(lambda: QueueConfig.objects.filter(paused=True).count())


@pytest.mark.slow
def test_an_action_by_ids_is_performed_and_logged_on_the_shard_of_each_job(ids):
    done = cancel(None, [*ids, 5])

    assert (done.cancelled, done.skipped) == (ids, [5])
    assert ask_each(lambda: AuditEntry.objects.get().details["ids"]) == {
        "home": ids[:1],
        "eu": ids[1:],
    }


def test_an_action_by_filter_continues_past_a_shard_that_is_down(ids):
    with down("home"), pytest.raises(ShardUnavailable, match="'home'"):
        cancel_matching(None, UnfinishedFilter(all=True))

    assert statuses(ids) == ["pending", "cancelled"]


def test_a_queue_is_paused_everywhere_unless_a_shard_is_chosen():
    pause(None, "mail")
    with on_shard("eu"):
        pause(None, "reports")

    assert paused() == {"home": 1, "eu": 2}


def test_a_person_is_erased_everywhere():
    assert erase(None, Person(arguments={"number": 42})).jobs == 2


def test_nothing_is_swept_while_a_shard_lacks_its_tables(settings, conninfo):
    memory = {"BACKEND": "django.core.files.storage.InMemoryStorage"}
    settings.STORAGES = {**settings.STORAGES, "jobs": memory}
    settings.PGJOBS = layout(PAYLOAD_STORAGE="jobs", SHARDS={"new": {"NUMBER": 1}})
    storages["jobs"].save(f"pgjobs/2020-01-01/{'0' * 32}.json", StringIO("1"))

    with (
        database(conninfo, "new", empty=True) as address,
        alias_for("new", address),
        pytest.raises(OperationError, match="'new'"),
    ):
        sweep()


def test_commands_print_the_results_of_the_affected_shards(ids):
    put_schedule(None, where, name="nightly", cron="@daily", tenant=ABROAD)

    assert list(answer_of("pgjobs_stats")) == ["home", "eu"]
    assert list(answer_of("pgjobs_list", "--shard", "eu")) == ["eu"]
    assert list(answer_of("pgjobs_schedules", "nightly", "--pause")) == ["eu"]
    assert answer_of("pgjobs_why", ids[1])["eu"]["status"] == "pending"
    assert answer_of("pgjobs_cancel", *ids)["eu"]["cancelled"] == ids[1:]
    with pytest.raises(CommandError, match="'ue'"):
        answer_of("pgjobs_stats", "--shard", "ue")


def test_a_command_runs_on_the_other_shards_and_fails_if_one_is_down():
    with down("home"), pytest.raises(CommandError, match=r"home: .* cannot be reached"):
        answer_of("pgjobs_pause", "mail")

    assert paused() == {"home": 0, "eu": 1}


@pytest.mark.slow
def test_maintenance_processes_the_bulk_actions_of_each_shard(ids):
    answer_of("pgjobs_cancel", "--all", "--background")

    call_command("pgjobs_maintain", "--once")

    assert statuses(ids) == ["cancelled", "cancelled"]


def test_health_and_metrics_cover_each_shard():
    register(registry := CollectorRegistry())

    with down("home"):
        with pytest.raises(SystemExit, match="1"):
            call_command("pgjobs_health", stdout=(out := StringIO()))
        assert registry.get_sample_value("pgjobs_up", {"shard": "home"}) == 0
        labels = {"queue": "default", "shard": "eu"}
        assert registry.get_sample_value("pgjobs_queue_pending_jobs", labels) == 1

    health = json.loads(out.getvalue())
    assert health["problems"][0].startswith("home: The database 'home' cannot be reached")
    assert health["shards"]["eu"]["queues"][0]["pending"] == 1


@pytest.mark.parametrize(("alias", "is_wrong"), [("home", True), ("eu", False)])
def test_a_cap_that_is_saved_on_the_wrong_shard_is_logged(caplog, alias, is_wrong):
    with on_shard(alias):
        TenantConfig.objects.update_or_create(tenant_id=ABROAD, defaults={"quota_weight": 2})

    assert ("on_shard('eu')" in caplog.text) is is_wrong


def test_a_job_that_was_alone_on_its_shard_is_not_a_poison_pill():
    maintainer = Maintainer.from_settings(get_shards()["eu"].settings, registry)
    (reaper,) = [one for one in maintainer._services if one.name == "reaper"]
    # The first run only grants a grace period.
    reaper.run_once(connections["eu"], batch_size=10)
    with on_shard("eu"):
        job = factories.running_job(losses=2, max_attempts=9, lease_expired_by=timedelta(hours=1))

    reaper.run_once(connections["eu"], batch_size=10)

    assert get_job(job.pk).status == "failed"


def test_the_maintenance_log_names_the_shard(caplog):
    caplog.set_level("INFO", "django_pgjobs.maintenance")
    with on_shard("eu"):
        factories.running_job()
    maintainer = Maintainer.from_settings(get_shards()["eu"].settings, registry)
    (reaper,) = [one for one in maintainer._services if one.name == "reaper"]
    # As after a server restart, so that it reports a grace period.
    reaper.lease = timedelta(days=3650)

    assert Maintainer(maintainer._session, [reaper]).run_once() == {}

    assert "shard=eu" in caplog.text


class TestAdmin:
    def test_the_overview_shows_the_problems_of_all_shards(self, admin_client):
        fail.using(tenant=ABROAD).enqueue()
        run_jobs(raise_errors=False)

        with down("home"):
            page = admin_client.get(ADMIN)

        (silence, _), (deaths, remedy), *_ = page.context["problems"]
        assert re.search(r"[Ss]hard .?home", silence.text)
        assert deaths.text.startswith("eu: ")
        assert remedy.url.endswith("&shard=eu")

    def test_a_link_stays_on_the_shard_of_its_page(self, admin_client, ids):
        page = admin_client.get(
            f"{ADMIN}activejob/", headers={"Referer": f"{ADMIN}?shard=eu"}, follow=True
        )

        assert page.redirect_chain[-1][0].endswith("shard=eu")
        assert [f"/{job_id}/" in page.text for job_id in ids] == [False, True]

    @pytest.mark.parametrize(
        "path", ["activejob/{}/change/?shard=home", "activejob/?q={}", "activejob/?q=ID:{},"]
    )
    def test_a_job_is_found_by_its_id(self, admin_client, ids, path):
        page = admin_client.get(ADMIN + path.format(ids[1]), follow=True)

        assert page.redirect_chain[-1][0].endswith("shard=eu")
        assert f"/{ids[1]}/" in page.text

    def test_pages_open_on_the_shard_of_a_limited_user(self, admin_client, ids, settings):
        settings.PGJOBS = settings.PGJOBS | {"OPERATOR_TENANTS": f"{__name__}.only_abroad"}

        assert 'aria-current="true">Shard eu<' in admin_client.get(ADMIN).text
        assert f"/{ids[1]}/" in admin_client.get(f"{ADMIN}activejob/", follow=True).text

    @pytest.mark.slow
    def test_every_tab_opens_on_a_shard(self, admin_client):
        for tab in admin_client.get(ADMIN).context["tabs"][1:]:
            page = admin_client.get(tab.url, {"shard": "eu"})

            assert 'aria-current="true">Shard eu<' in page.text, tab

    def test_a_form_is_saved_to_its_shard_or_not_at_all(self, admin_client):
        values = {"tenant_id": ABROAD, "quota_weight": 20, "priority_boost": 0}

        assert admin_client.post(f"{ADMIN}tenantconfig/add/", values).status_code == 400
        assert admin_client.post(f"{ADMIN}tenantconfig/add/?shard=x", values).status_code == 404
        assert "shard=eu" in admin_client.post(f"{ADMIN}tenantconfig/add/?shard=eu", values).url

        assert ask_each(TenantConfig.objects.count) == {"home": 0, "eu": 1}

    def test_a_form_without_a_shard_name_is_not_saved_to_the_first_shard(self, admin_client):
        address = f"{ADMIN}tenantconfig/add/"

        cut = admin_client.post(address, headers={"Referer": "http://testserver/"})
        whole = admin_client.post(address, headers={"Referer": f"{address}?shard=eu"})

        assert cut.status_code == 400
        assert (whole.status_code, whole.url) == (307, f"{address}?shard=eu")

    def test_a_cap_on_a_different_shard_than_its_tenant_gets_a_warning(self, admin_client):
        values = {"tenant_id": ABROAD, "quota_weight": 20, "priority_boost": 0}

        page = admin_client.post(f"{ADMIN}tenantconfig/add/?shard=home", values, follow=True)

        assert re.search(r"Tenant 7 [^<]*shard[^<]*eu", page.text)

    @pytest.mark.parametrize("act", ["pause", "resume"])
    def test_a_pause_counts_the_jobs_of_all_shards(self, admin_client, act):
        if act == "resume":
            pause(None, "default")

        page = admin_client.get(f"{ADMIN}queueconfig/{act}/?queue=default&shard=home")

        assert re.search(r"2 (jobs are )?pending", page.text)

    def test_each_part_of_a_bulk_action_can_be_reached(self, admin_client):
        address = f"{ADMIN}activejob/cancel/?status=pending&shard=home"

        page = admin_client.post(address, {"reason": "Wrong file."}, follow=True)

        assert page.redirect_chain[-1][0].endswith("shard=home")
        assert '/change/?shard=eu">View the progress on shard eu' in page.text

    def test_a_schedule_is_added_only_where_its_jobs_belong(self, admin_client):
        values = {
            "name": "x",
            "job_name": where.name,
            "tenant_id": ABROAD,
            "cron_expression": "@daily",
            "timezone": "UTC",
            "catch_up": "skip",
            "catch_up_limit": 1,
            "overlap": "allow",
            "jitter": "0",
        }

        for alias in ("home", "eu"):
            admin_client.post(f"{ADMIN}cronschedule/add/?shard={alias}", values)

        assert ask_each(CronSchedule.objects.count) == {"home": 0, "eu": 1}

    def test_an_export_has_the_jobs_of_its_shard(self, admin_client, ids):
        text = admin_client.get(f"{ADMIN}activejob/?csv=1&shard=eu").getvalue().decode()

        assert [str(job_id) in text for job_id in ids] == [False, True]

    def test_a_bulk_action_counts_and_changes_the_jobs_of_all_shards(self, admin_client, ids):
        address = f"{ADMIN}activejob/cancel/?shard=eu&all=1"

        question = admin_client.get(address).text
        admin_client.post(address, {"reason": "Sent twice."})

        assert "Cancel 2 jobs" in question
        assert "home: 1; eu: 1" in question
        assert statuses(ids) == ["cancelled", "cancelled"]

    def test_a_page_of_a_shard_that_is_down_leads_to_the_overview(self, admin_client):
        with down("eu"):
            page = admin_client.get(f"{ADMIN}jobworker/?shard=eu", follow=True)

        assert page.redirect_chain
        assert re.search(r"[Ss]hard [^ <]*eu[^ <]* (does|is)", page.text)

    def test_an_anonymous_user_learns_nothing_about_shards(self, client, ids):
        assert "shard" not in client.get(f"{ADMIN}activejob/{ids[1]}/change/").url


@pytest.mark.parametrize(("page", "word"), [("activejob", "cancelled"), ("auditentry", "cancel")])
def test_a_download_comes_from_the_shard_of_its_page(admin_client, ids, page, word):
    cancel(None, ids[1:])

    for shard in ("home", "eu"):
        text = admin_client.get(f"{ADMIN}{page}/?csv=1&shard={shard}").getvalue().decode()
        assert (word in text) == (shard == "eu")


@pytest.mark.parametrize("given", [{}, {"however_many": "on"}])
def test_a_shard_missing_from_the_confirmation_is_not_changed(admin_client, ids, given):
    with down("eu"):
        asked = admin_client.get(f"{ADMIN}activejob/purge/?shard=home")

    again = agree(admin_client, asked, **given)

    assert "Nothing was done" in again.text
    assert statuses(ids) == ["pending", "pending"]
