"""Operations on schedules, their permissions, and their effect on ticks."""

from __future__ import annotations

from datetime import timedelta
from types import SimpleNamespace
from uuid import uuid4

import pytest
from django.db import connection

from django_pgjobs.exceptions import (
    InvalidSchedule,
    OperationError,
    PermissionRequired,
    ScheduleNotFound,
    UnknownJob,
)
from django_pgjobs.models import ActiveJob, AuditEntry, CronSchedule
from django_pgjobs.operations import delete_schedule
from django_pgjobs.operations.actions import redrives
from django_pgjobs.operations.actions.schedules import (
    pause_schedule,
    put_schedule,
    resume_schedule,
    run_schedule,
)
from django_pgjobs.operations.schedules.schedule_warnings import (
    find_warnings,
    list_schedule_warnings,
)
from django_pgjobs.store.monitoring.lists import list_runs
from tests import factories
from tests.app.jobs import add, send
from tests.store.rows import PAST

pytestmark = [pytest.mark.quick, pytest.mark.django_db]

HOUR = timedelta(hours=1)
ACTS = {
    "pause_schedule": pause_schedule,
    "resume_schedule": resume_schedule,
    "run_schedule": run_schedule,
}


def user(*permissions):
    wanted = {f"django_pgjobs.{permission}" for permission in permissions}
    return SimpleNamespace(has_perm=wanted.__contains__, get_username=lambda: "ann")


def old_schedule(**fields):
    past = factories.server_now() - 9 * HOUR
    return factories.CronScheduleFactory(
        **{"active_since": past, "next_run_at": past, "queued_slot_at": past, **fields}
    )


def test_each_action_needs_its_permission():
    schedule = old_schedule()
    allowed = user("pause_schedule", "run_schedule")
    for act in ACTS.values():
        with pytest.raises(PermissionRequired):
            act(user("change_cronschedule"), schedule.pk)
    for actor in (allowed, user("change_cronschedule")):
        with pytest.raises(PermissionRequired):
            put_schedule(actor, add, name="sum", cron="@daily", arguments={"left": 1})

    assert pause_schedule(allowed, schedule.pk)
    assert resume_schedule(allowed, schedule.pk)
    assert run_schedule(allowed, schedule.pk)


@pytest.mark.parametrize("act", ACTS.values(), ids=ACTS)
def test_an_unknown_schedule_raises(act):
    with pytest.raises(ScheduleNotFound, match="77"):
        act(None, 77)


@pytest.mark.parametrize("act", ACTS.values(), ids=ACTS)
def test_other_schedules_are_left_alone(act):
    chosen, other = (old_schedule(enabled=act is not resume_schedule) for _ in range(2))
    others = CronSchedule.objects.filter(pk=other.pk).values()
    before = others.get()

    assert act(None, chosen.pk)

    assert others.get() == before


class TestPause:
    """Ticks that pass during a pause never fire."""

    def test_pausing_keeps_fired_jobs_and_drops_the_queued_tick(self):
        schedule = old_schedule(last_job_id=7)

        assert pause_schedule(None, schedule.pk)
        assert not pause_schedule(None, schedule.pk)

        schedule.refresh_from_db()
        assert (schedule.enabled, schedule.queued_slot_at) == (False, None)
        assert schedule.last_job_id == 7

    def test_resuming_starts_from_now(self):
        schedule = old_schedule(enabled=False, problem="bad")
        before = factories.server_now()

        assert resume_schedule(None, schedule.pk)
        assert not resume_schedule(None, schedule.pk)

        schedule.refresh_from_db()
        assert (schedule.enabled, schedule.next_run_at, schedule.problem) == (True, None, "")
        assert schedule.active_since >= before


class TestRun:
    """Running a schedule manually, in addition to its ticks."""

    def test_the_job_is_enqueued_immediately(self):
        schedule = old_schedule(
            job_name="tests.send", payload={"address": "a"}, tenant_id=3, enabled=False
        )

        job_id = run_schedule(None, schedule.pk)

        job = ActiveJob.objects.get()
        assert (job.pk, job.status, job.tenant_id) == (job_id, "pending", 3)
        assert (job.queue_name, job.priority, job.max_attempts) == ("mail", 5, 7)
        assert job.meta == {"schedule": schedule.name, "timezone": "UTC"}
        schedule.refresh_from_db()
        assert schedule.last_job_id == job_id
        assert schedule.last_slot_at is None
        assert schedule.last_run_at is not None
        (record,) = list_runs(connection, [schedule.pk], limit=5)
        assert (record.kind, record.job_id) == ("manual", job_id)

    def test_the_defaults_of_the_project_apply(self, settings):
        settings.PGJOBS = {"DEFAULT_QUEUE": "main", "DEFAULT_MAX_ATTEMPTS": 9}

        run_schedule(None, old_schedule().pk)

        assert ActiveJob.objects.values_list("queue_name", "max_attempts").get() == ("main", 9)

    def test_running_twice_enqueues_two_jobs(self):
        schedule = old_schedule()

        assert run_schedule(None, schedule.pk) != run_schedule(None, schedule.pk)

    def test_it_does_not_wait_for_an_uncommitted_duplicate(self, connect, declare, monkeypatch):
        monkeypatch.setattr(redrives, "_LOCK_TIMEOUT", "50ms")

        @declare(unique_by=())
        def close_month() -> None: ...

        schedule = factories.CronScheduleFactory(job_name=close_month.name)
        other = connect()
        with other.transaction():
            other.execute("SELECT pgjobs_enqueue(%s, idempotency_key => '*')", [close_month.name])

            with pytest.raises(OperationError, match=r"unique.*another transaction"):
                run_schedule(None, schedule.pk)

    @pytest.mark.parametrize("overlap", ["skip", "queue_one"])
    def test_a_schedule_that_forbids_overlap_rejects_a_second_run(self, overlap):
        schedule = old_schedule(name="payroll", overlap=overlap)
        job_id = run_schedule(None, schedule.pk)

        with pytest.raises(OperationError, match=f"'payroll'.*overlap.*#{job_id}"):
            run_schedule(None, schedule.pk)

        ActiveJob.objects.all().delete()
        assert run_schedule(None, schedule.pk)


class TestPut:
    """Schedules that are data."""

    def put(self, **options):
        defaults = {"name": "sum", "cron": "0 6 * * *", "arguments": {"left": 1}}
        return put_schedule(None, add, **{**defaults, **options})

    def test_each_tenant_has_its_own_schedule_and_time_zone(self):
        tokyo = self.put(tenant=1, timezone="Asia/Tokyo")
        lima = self.put(tenant=2, timezone="America/Lima")

        assert tokyo.pk != lima.pk
        assert (tokyo.name, tokyo.tenant_id, tokyo.timezone) == ("sum", 1, "Asia/Tokyo")
        assert (tokyo.job_name, tokyo.payload, tokyo.owner) == ("tests.add", {"left": 1}, "")

    def test_the_job_can_be_given_by_name(self):
        row = put_schedule(None, send.name, name="s", cron="@daily", arguments={"address": "a"})

        assert (row.job_name, row.payload_version, row.queue_name) == ("tests.send", 2, "")
        assert (row.priority, row.max_attempts) == (None, None)
        with pytest.raises(UnknownJob):
            put_schedule(None, "tests.sendd", name="s", cron="@daily")

    def test_writing_the_same_values_changes_nothing(self):
        first = self.put()
        CronSchedule.objects.update(next_run_at=first.active_since)

        again = self.put()

        assert (again.pk, again.active_since) == (first.pk, first.active_since)
        assert again.next_run_at == first.active_since

    def test_a_new_time_fires_no_earlier_tick(self):
        past = factories.server_now() - 9 * HOUR
        self.put()
        CronSchedule.objects.update(active_since=past, next_run_at=past)

        row = self.put(cron="0 7 * * *")

        assert (row.cron_expression, row.next_run_at) == ("0 7 * * *", None)
        assert row.active_since > past + 8 * HOUR

    def test_the_time_zone_defaults_to_that_of_the_project(self, settings):
        settings.TIME_ZONE = "Asia/Tokyo"

        assert self.put().timezone == "Asia/Tokyo"

    @pytest.mark.parametrize(
        "value", [{"password": "hunter2"}, "x" * 100], ids=["secret", "large"]
    )
    def test_the_rules_for_arguments_apply(self, settings, value):
        settings.PGJOBS = {"SECRETS": "refuse", "MAX_PAYLOAD_BYTES": 100}

        with pytest.raises(InvalidSchedule):
            put_schedule(None, "tests.echo", name="s", cron="@daily", arguments={"value": value})

    def test_a_pause_is_kept(self):
        self.put()
        CronSchedule.objects.update(enabled=False)

        assert not self.put(arguments={"left": 2}).enabled

    def test_an_invalid_schedule_is_rejected(self):
        with pytest.raises(InvalidSchedule):
            self.put(cron="60 * * * *")
        with pytest.raises(InvalidSchedule):
            self.put(arguments={})

        assert not CronSchedule.objects.exists()

    def test_a_schedule_declared_in_code_cannot_be_overwritten(self):
        factories.CronScheduleFactory(name="sum", owner="project")

        with pytest.raises(OperationError, match=r"declared .*'project'"):
            self.put()

    def test_a_change_applies_to_one_schedule_and_is_logged_once(self):
        other = factories.CronScheduleFactory()

        for cron in ("0 6 * * *", "0 7 * * *", "0 7 * * *"):
            self.put(cron=cron)

        assert CronSchedule.objects.get(pk=other.pk).cron_expression == other.cron_expression
        assert AuditEntry.objects.count() == 2
        assert AuditEntry.objects.latest("pk").details == {"changed": ["cron_expression"]}

    def test_the_schedules_own_options_are_stored(self):
        row = self.put(queue="night", priority=3, max_attempts=2)

        assert (row.queue_name, row.priority, row.max_attempts) == ("night", 3, 2)


class TestWarnings:
    """Schedules that are valid, but probably a mistake."""

    @pytest.mark.parametrize(
        ("fields", "count"),
        [({}, 2), ({"owner": "project"}, 2), ({"owner": "billing"}, 1), ({"removed_at": PAST}, 0)],
    )
    def test_an_unknown_job_and_an_uneven_step_are_reported(self, fields, count):
        schedule = CronSchedule(job_name="gone", cron_expression="*/45 * * * *", **fields)

        assert len(list_schedule_warnings(schedule)) == count

    def test_the_check_leaves_out_paused_and_declared_schedules(self):
        factories.CronScheduleFactory(job_name="gone", enabled=False)
        factories.CronScheduleFactory(job_name="gone", owner="project")
        factories.CronScheduleFactory(job_name="gone", name="daily")

        assert [subject for subject, _ in find_warnings("default")] == ["Schedule 'daily'"]

    def test_schedules_with_the_same_mistake_share_a_warning(self):
        for name in "ab":
            factories.CronScheduleFactory(name=name, cron_expression="*/45 * * * *")

        assert [subject for subject, _ in find_warnings("default")] == ["Schedule 'a' and 1 more"]


class TestDelete:
    """Deleting a schedule by its name and tenant."""

    def test_only_that_tenants_schedule_is_deleted_and_its_job_stays(self):
        leaving = uuid4()
        gone = put_schedule(None, "tests.noop", name="digest", cron="@daily", tenant=leaving)
        kept = {
            factories.CronScheduleFactory(name="digest"),
            factories.CronScheduleFactory(tenant_id=gone.tenant_id),
        }
        run_schedule(None, gone.pk)

        assert delete_schedule("digest", tenant=leaving) is True
        assert delete_schedule("digest", tenant=leaving) is False

        assert set(CronSchedule.objects.all()) == kept
        assert ActiveJob.objects.get().status == "pending"
        assert AuditEntry.objects.filter(act="delete schedule").count() == 1

    def test_a_forgotten_tenant_is_an_error(self):
        kept = factories.CronScheduleFactory(name="digest", tenant_id=7)
        factories.CronScheduleFactory(name="digest")
        assert delete_schedule("digest") is True

        with pytest.raises(OperationError, match="Pass that tenant"):
            delete_schedule("digest")

        assert delete_schedule("digest", tenant=0) is False
        assert delete_schedule("other") is False
        assert CronSchedule.objects.get() == kept

    def test_a_declared_schedule_must_first_be_removed_from_the_code(self):
        factories.CronScheduleFactory(name="digest", owner="shop")

        with pytest.raises(OperationError, match="'shop'"):
            delete_schedule("digest")

        CronSchedule.objects.update(removed_at=PAST)
        assert delete_schedule("digest")

    @pytest.mark.parametrize(
        ("name", "tenant"), [(7, 0), ("", 0), ("a\0", 0), ("digest", None), ("digest", 2**63)]
    )
    def test_invalid_input_deletes_nothing(self, name, tenant):
        factories.CronScheduleFactory(name="digest")

        with pytest.raises(OperationError, match="must be"):
            delete_schedule(name, tenant=tenant)

        assert CronSchedule.objects.exists()
