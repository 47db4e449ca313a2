"""``pgjobs_schedules``: scheduled times, and operations on schedules."""

from __future__ import annotations

import json
import re

import pytest
from django.core.management import CommandError, call_command

from django_pgjobs.administration.declared_schedules import synchronize
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob, CronSchedule
from tests import factories

pytestmark = pytest.mark.usefixtures("tables")

TIME = r"  \w{3} \d{4}-\d\d-\d\d \d\d:\d\d:\d\d \S+ [+-]\d{4}"


@pytest.fixture
def tell(capsys):
    """Return a function that runs the command and returns its output lines."""

    def tell(*arguments):
        call_command("pgjobs_schedules", *arguments)
        return capsys.readouterr().out.splitlines()

    return tell


def test_schedules_are_shown_with_their_next_times(tell):
    factories.CronScheduleFactory(name="nightly", timezone="Europe/Vienna", tenant_id=3)
    factories.CronScheduleFactory(name="off", enabled=False)
    factories.CronScheduleFactory(name="gone", removed_at=factories.server_now())
    factories.CronScheduleFactory(name="bad", problem="No such zone.")

    lines = tell("--next", "2")

    assert lines[:2] == ["bad: tests.noop at * * * * * (UTC)", "  No such zone."]
    assert lines[2:4] == ["gone: tests.noop at * * * * * (UTC)", "  removed from code"]
    assert lines[4] == "nightly of tenant 3: tests.noop at * * * * * (Europe/Vienna)"
    assert re.fullmatch(TIME, lines[5])
    assert re.fullmatch(TIME, lines[6])
    assert lines[7:] == ["off: tests.noop at * * * * * (UTC)", "  paused"]


def test_schedules_are_shown_as_json(tell):
    factories.CronScheduleFactory(name="nightly", cron_expression="0 3 * * *", tenant_id=3)
    factories.CronScheduleFactory(name="off")

    nightly, off = json.loads("".join(tell("--next", "2", "--json")))

    assert (nightly["tenant"], nightly["cron"], nightly["paused"]) == (3, "0 3 * * *", False)
    assert [slot["at"][10:] for slot in nightly["next"]] == ["T03:00:00Z"] * 2
    (paused,) = json.loads("".join(tell("off", "--pause", "--json")))
    assert paused == {**off, "paused": True, "next": []}
    (time,) = json.loads("".join(tell("--cron", "0 3 * * *", "--timezone", "UTC", "--json")))
    assert time == nightly["next"][0]


def test_schedules_can_be_filtered(tell):
    for name, tenant in [("one", 1), ("one", 2), ("two", 1)]:
        factories.CronScheduleFactory(name=name, tenant_id=tenant)

    assert len(tell("one")) == 4
    assert len(tell("one", "--tenant", "2")) == 2
    with pytest.raises(CommandError, match="three, zero"):
        tell("one", "zero", "three")


def test_a_cron_expression_can_be_previewed(tell):
    lines = tell("--cron", "30 2 * * *", "--timezone", "Europe/Berlin", "--next", "366")

    assert len(lines) == 366
    assert len([line for line in lines if "02:30" in line and "02:30:00" not in line]) in {1, 2}
    with pytest.raises(CommandError, match="'60"):
        tell("--cron", "60 * * * *")


def test_schedules_are_paused_and_resumed(tell):
    factories.CronScheduleFactory(name="nightly")

    assert tell("nightly", "--pause")[1] == "  paused"
    assert not CronSchedule.objects.get().enabled
    assert re.fullmatch(TIME, tell("nightly", "--resume")[1])
    assert CronSchedule.objects.get().enabled


def test_schedules_are_run(tell):
    factories.CronScheduleFactory(name="nightly", overlap="skip")

    tell("nightly", "--run")

    assert ActiveJob.objects.get().meta == {"schedule": "nightly"}
    with pytest.raises(CommandError, match="is unfinished"):
        tell("nightly", "--run")


def test_actions_require_schedule_names(tell):
    factories.CronScheduleFactory()

    with pytest.raises(CommandError, match="schedule name"):
        tell("--pause")
    assert CronSchedule.objects.get().enabled


def test_declared_schedules_are_compared_and_synchronized(tell, monkeypatch):
    from tests.administration.test_declared_schedules import code

    monkeypatch.setattr(registry, "_schedules", code(daily={})._schedules)

    assert tell("--diff") == ["created: daily"]
    assert json.loads("".join(tell("--diff", "--json")))["created"] == ["daily"]
    assert not CronSchedule.objects.exists()
    assert tell("--sync") == ["created: daily"]
    assert CronSchedule.objects.get().name == "daily"
    assert tell("--diff") == ["-"]


def test_maintenance_warns_about_unsynchronized_schedules(tell, monkeypatch, caplog):
    from tests.administration.test_declared_schedules import code

    synchronize(code(weekly={}, old={}))
    declared = code(daily={}, weekly={"cron": "0 6 * * 1"})
    monkeypatch.setattr(registry, "_schedules", declared._schedules)

    call_command("pgjobs_maintain", "--once")

    assert "daily, weekly" in caplog.text
    assert "pgjobs_schedules --sync" in caplog.text
    assert "old" not in caplog.text
    assert CronSchedule.objects.count() == 2
    caplog.clear()
    synchronize(declared)
    call_command("pgjobs_maintain", "--once")
    assert "otherwise" not in caplog.text
