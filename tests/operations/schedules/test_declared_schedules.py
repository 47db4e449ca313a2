"""Synchronization of declared schedules with the database."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.core.management import call_command
from django.db.migrations.recorder import MigrationRecorder

from django_pgjobs.apps import _after_migrate
from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import Registry, registry
from django_pgjobs.exceptions import InvalidSchedule
from django_pgjobs.maintenance.cron.scheduler import Scheduler
from django_pgjobs.models import CronSchedule
from django_pgjobs.operations.schedules.declared_schedules import (
    compare,
    list_unsynced,
    synchronize,
)
from tests import factories
from tests.maintenance.schedules import DEFAULTS
from tests.operations.schedule_code import JOB, code, report

pytestmark = [pytest.mark.quick, pytest.mark.django_db]

HOUR = timedelta(hours=1)


def row(name="daily", **where):
    return CronSchedule.objects.get(name=name, **where)


def test_a_new_schedule_is_written_with_everything_maintenance_needs(settings):
    settings.TIME_ZONE = "Europe/Vienna"
    before = factories.server_now()

    changes = synchronize(
        code(
            daily={
                "arguments": {"kind": "short"},
                "tenant": 4,
                "catch_up": "collapse",
                "catch_up_limit": 5,
                "overlap": "skip",
                "jitter": HOUR,
            }
        )
    )

    assert str(changes) == "created: daily"
    schedule = row()
    assert (schedule.owner, schedule.enabled, schedule.tenant_id) == ("project", True, 4)
    assert (schedule.job_name, schedule.payload) == ("shop.report", {"kind": "short"})
    assert (schedule.cron_expression, schedule.timezone) == ("0 6 * * *", "Europe/Vienna")
    assert (schedule.queue_name, schedule.priority, schedule.max_attempts) == ("reports", 0, 7)
    assert (schedule.catch_up, schedule.catch_up_limit) == ("collapse", 5)
    assert (schedule.overlap, schedule.jitter) == ("skip", HOUR)
    assert before <= schedule.active_since <= factories.server_now()


def test_a_second_sync_changes_nothing():
    synchronize(code(daily={}))
    schedule = row()
    CronSchedule.objects.update(next_run_at=schedule.active_since)

    changes = synchronize(code(daily={}))

    assert not changes
    assert row().next_run_at == schedule.active_since


def test_a_changed_time_fires_no_earlier_tick():
    synchronize(code(daily={}))
    past = factories.server_now() - 9 * HOUR
    CronSchedule.objects.update(active_since=past, next_run_at=past, problem="bad")

    changes = synchronize(code(daily={"cron": "0 7 * * *"}))

    assert str(changes) == "changed: daily"
    schedule = row()
    assert (schedule.cron_expression, schedule.next_run_at) == ("0 7 * * *", None)
    assert schedule.active_since > past + 8 * HOUR
    assert schedule.problem == ""


def test_other_changes_do_not_affect_ticks():
    synchronize(code(daily={}))
    past = factories.server_now() - 9 * HOUR
    CronSchedule.objects.update(active_since=past, next_run_at=past + 24 * HOUR)

    synchronize(code(daily={"arguments": {"kind": "short"}}))

    assert (row().payload, row().active_since) == ({"kind": "short"}, past)
    assert row().next_run_at <= factories.server_now()


def test_an_operators_pause_is_kept():
    synchronize(code(daily={}))
    CronSchedule.objects.update(enabled=False)

    synchronize(code(daily={"cron": "0 7 * * *"}))
    synchronize(code())
    synchronize(code(daily={}))

    assert not row().enabled


@pytest.mark.django_db(transaction=True)
def test_a_schedule_removed_from_code_produces_no_more_jobs(connection):
    synchronize(code(daily={}, weekly={"cron": "0 6 * * 1"}))
    changes = synchronize(code(weekly={"cron": "0 6 * * 1"}))
    scheduler = Scheduler(registry=Registry(), defaults=DEFAULTS)

    fired = scheduler.run_once(
        connection, batch_size=10, now=factories.server_now() + timedelta(days=8)
    )

    assert str(changes) == "removed: daily"
    assert row().removed_at is not None
    assert len(fired.touched) == 1
    assert not synchronize(code(weekly={"cron": "0 6 * * 1"}))


def test_a_restored_schedule_does_not_fire_missed_ticks():
    synchronize(code(daily={}))
    synchronize(code())
    past = factories.server_now() - 9 * HOUR
    CronSchedule.objects.update(
        active_since=past, last_slot_at=past, queued_slot_at=past, problem="bad"
    )

    changes = synchronize(code(daily={}))

    assert str(changes) == "restored: daily"
    assert row().removed_at is None
    assert row().active_since > past + 8 * HOUR
    assert (row().last_slot_at, row().queued_slot_at, row().problem) == (past, None, "")


def test_schedules_created_by_users_are_untouched():
    factories.CronScheduleFactory(name="daily", cron_expression="0 1 * * *")
    factories.CronScheduleFactory(name="other")

    changes = synchronize(code(daily={}))

    assert changes.taken == ["daily"]
    assert row().cron_expression == "0 1 * * *"
    assert not CronSchedule.objects.exclude(removed_at=None).exists()


def test_schedules_of_another_codebase_are_untouched(settings):
    synchronize(code(daily={}))
    settings.PGJOBS = {"SCHEDULE_OWNER": "billing"}

    changes = synchronize(code(monthly={"cron": "0 6 1 * *"}))

    assert str(changes) == "created: monthly"
    assert row().removed_at is None
    assert row("monthly").owner == "billing"


def test_tenants_can_have_schedules_with_the_same_name():
    declaring = code(daily={"tenant": 1})
    other = code(daily={"tenant": 2, "timezone": "Asia/Tokyo"})
    declaring.add_schedule(other.schedules[0])

    synchronize(declaring)

    assert row(tenant_id=1).timezone == "UTC"
    assert row(tenant_id=2).timezone == "Asia/Tokyo"


def test_a_change_leaves_the_other_schedules_alone():
    synchronize(code(daily={}, other={}))

    synchronize(code(daily={"cron": "0 7 * * *"}, other={}))

    assert row("other").cron_expression == "0 6 * * *"


def test_a_users_schedule_with_the_same_name_in_another_tenant_is_not_removed():
    factories.CronScheduleFactory(name="daily", tenant_id=7)

    assert synchronize(code(daily={})).removed == []


def test_a_removed_schedule_loses_its_queued_tick():
    synchronize(code(daily={}))
    CronSchedule.objects.update(queued_slot_at=factories.server_now())

    synchronize(code())

    assert row().queued_slot_at is None


def test_arguments_can_be_as_large_as_the_limit(settings):
    settings.PGJOBS = {"MAX_PAYLOAD_BYTES": 33}

    assert synchronize(code(daily={"arguments": {"kind": "x" * 22}})).created == ["daily"]


def test_oversized_arguments_are_rejected(settings):
    settings.PGJOBS = {"MAX_PAYLOAD_BYTES": 30}

    with pytest.raises(InvalidSchedule, match=r"33 bytes.*MAX_PAYLOAD_BYTES.*30"):
        synchronize(code(a_small_one={}, daily={"arguments": {"kind": "é" * 11}}))

    assert not CronSchedule.objects.exists()


def test_a_comparison_finds_each_kind_of_difference_and_writes_nothing():
    synchronize(code(back={}))
    synchronize(code(edited={}, gone={}))
    factories.CronScheduleFactory(name="taken", owner="billing")
    before = list(CronSchedule.objects.order_by("pk").values())
    declaring = code(back={}, edited={"priority": 1}, new={}, taken={})

    changes = compare(declaring)

    assert changes
    assert (changes.created, changes.removed) == (["new"], ["gone"])
    assert list_unsynced(declaring) == ["back", "edited", "new"]
    assert "taken" in list_unsynced(declaring, with_taken=True)
    assert list(CronSchedule.objects.order_by("pk").values()) == before


def test_a_renamed_job_does_not_take_over_a_schedule_that_is_still_declared():
    synchronize(code(yearly={}))
    declaring = code(yearly={}, **{JOB.name: {}})
    declaring.add(JobDefinition(name=JOB.name, function=report, former_names=["yearly"]))

    assert str(synchronize(declaring)) == f"created: {JOB.name}"


def test_a_renamed_job_does_not_give_its_old_schedule_to_one_with_another_name():
    synchronize(code(yearly={}))
    declaring = code(daily={})
    declaring.add(JobDefinition(name=JOB.name, function=report, former_names=["yearly"]))

    assert str(synchronize(declaring)) == "created: daily; removed: yearly"


class TestMigrate:
    """``migrate`` writes what the code declares."""

    @pytest.fixture(autouse=True)
    def declared_schedule(self, monkeypatch):
        monkeypatch.setattr(registry, "_schedules", code(daily={})._schedules)

    def test_schedules_are_written_and_reported(self, capsys):
        call_command("migrate", verbosity=1)

        assert row().owner == "project"
        assert "created: daily" in capsys.readouterr().out

    def test_other_databases_are_left_alone(self):
        _after_migrate(using="other")

        assert not CronSchedule.objects.exists()

    def test_nothing_is_written_while_our_migrations_are_missing(self):
        MigrationRecorder.Migration.objects.filter(app="django_pgjobs").delete()

        _after_migrate(using=get_settings().database, plan=[])

        assert not CronSchedule.objects.exists()
