"""``pgjobs_schedules``: scheduled times, and operations on schedules."""

from __future__ import annotations

import json
import re

import pytest
from django.core.management import CommandError, call_command
from django.db import connection, transaction

from django_pgjobs.checks import check_schedules, check_stored_schedules
from django_pgjobs.cron.policies import NEVER
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob, CronSchedule
from django_pgjobs.operations import put_schedule
from django_pgjobs.operations.schedules.declared_schedules import synchronize
from tests import factories
from tests.app.jobs import add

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
    assert len(tell("one", "--tenant", "2", "--tenant", "0,1")) == 4
    assert tell("--tenant", "0") == []
    with pytest.raises(CommandError, match=r"zero.*three"):
        tell("one", "zero", "three")


def test_names_are_read_as_people_type_them(tell):
    for name in ["shop.jobs.report", "shop.jobs.sync", "crm.jobs.sync", "Daily, late", "sync2"]:
        factories.CronScheduleFactory(name=name)

    def names(*arguments):
        return [one["name"] for one in json.loads("".join(tell(*arguments, "--json")))]

    assert names("Report, shop.jobs.sync") == ["shop.jobs.report", "shop.jobs.sync"]
    assert names("Daily, late") == ["Daily, late"]
    with pytest.raises(CommandError, match=r"crm\.jobs\.sync, shop\.jobs\.sync"):
        tell("report", "sync", "--pause")
    with pytest.raises(CommandError, match="'sync2'"):
        tell("snyc2")
    with pytest.raises(CommandError, match="'report'"):
        tell("reprot")
    with pytest.raises(CommandError, match="empty"):
        tell(",", "--pause")
    assert not CronSchedule.objects.filter(enabled=False).exists()


@pytest.mark.parametrize(
    "arguments", [["--next", "-1"], ["--next", "9" * 30], ["--cron", "@daily", "--run"]]
)
def test_invalid_options_are_rejected(tell, arguments):
    with pytest.raises(CommandError, match=arguments[0]):
        tell(*arguments)


def test_likely_mistakes_and_missing_jobs_are_flagged(tell):
    factories.CronScheduleFactory(name="a", cron_expression="0 */5 * * * *")
    factories.CronScheduleFactory(name="b", job_name="tests.noob")
    factories.CronScheduleFactory(name="c", job_name="crm.sync", owner="another project")
    factories.CronScheduleFactory(name="d", cron_expression="61 * * * *")

    spring, renamed, foreign, invalid = json.loads("".join(tell("--json")))

    assert "second 0-59 of minute 0" in spring["warnings"][0]
    assert re.search(r"tests\.noob.*tests\.noop", renamed["warnings"][0])
    assert (foreign["warnings"], invalid["next"]) == ([], [])
    assert "'61'" in invalid["problem"]
    assert renamed["warnings"][0] in tell("b")[1]
    assert spring["warnings"][0] in tell("--cron", "0 */5 * * * *")[0]


def test_the_system_check_warns_of_declared_and_stored_schedules(declare):
    @declare(cron="0 0 6 * * *")
    def report():
        """Do nothing."""

    for tenant in (1, 2):
        factories.CronScheduleFactory(name="gone", job_name="tests.noob", tenant_id=tenant)
    factories.CronScheduleFactory(cron_expression="*/90 * * * *")
    factories.CronScheduleFactory(cron_expression="*/45 * * * *", enabled=False)

    (declared,) = check_schedules()
    missing, uneven = check_stored_schedules(databases=["default"])

    assert (declared.id, missing.id) == ("pgjobs.W030", "pgjobs.W031")
    assert "second 0-59 of minute 0" in declared.msg
    assert "tests.noob" in missing.msg
    assert "'@every 90m'" in uneven.msg


def test_the_system_check_works_before_the_table_exists():
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("ALTER TABLE cron_schedules RENAME TO not_yet")
        assert check_stored_schedules(databases=["default"]) == []
        transaction.set_rollback(True)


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
    nightly = factories.CronScheduleFactory(name="nightly", overlap="skip")

    lines = tell("nightly", "--run")

    assert ActiveJob.objects.get().meta == {
        "schedule": "nightly",
        "timezone": "UTC",
        "exclusive": nightly.pk,
    }
    assert f"  enqueued: {ActiveJob.objects.get().pk}" in lines
    with pytest.raises(CommandError, match="is unfinished"):
        tell("nightly", "--run")


def test_actions_require_schedule_names(tell):
    factories.CronScheduleFactory()

    with pytest.raises(CommandError, match="schedule name"):
        tell("--pause")
    assert CronSchedule.objects.get().enabled


def test_declared_schedules_are_compared_and_synchronized(tell, monkeypatch):
    from tests.operations.schedule_code import code

    monkeypatch.setattr(registry, "_schedules", code(daily={})._schedules)

    assert tell("--diff") == ["created: daily"]
    assert json.loads("".join(tell("--diff", "--json")))["created"] == ["daily"]
    assert not CronSchedule.objects.exists()
    assert tell("--sync") == ["created: daily"]
    assert CronSchedule.objects.get().name == "daily"
    assert tell("--diff") == ["-"]


@pytest.mark.slow
def test_maintenance_warns_about_unsynchronized_schedules(tell, monkeypatch, caplog):
    from tests.operations.schedule_code import code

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


def test_a_pause_lists_the_runs_that_still_wait(tell):
    factories.CronScheduleFactory(name="nightly")
    factories.CronScheduleFactory(name="idle")
    ids = [factories.failed_job(meta={"schedule": "nightly"}).pk for _ in range(21)]

    lines = tell("idle", "nightly", "--pause")
    idle, nightly = json.loads("".join(tell("idle", "nightly", "--pause", "--json")))

    assert "21 runs" in lines[4]
    assert lines[5].split()[1:] == ["pgjobs_cancel", *map(str, ids[:20])]
    assert (idle.get("waiting"), nightly["waiting"]) == (None, ids)


@pytest.mark.parametrize(
    ("end_at", "is_past"), [("2020-03-31", True), ("2100-03-31", False), ("31.3.2100 9:00", False)]
)
def test_a_preview_warns_of_an_end_in_the_past(capsys, end_at, is_past):
    call_command("pgjobs_schedules", "--cron", "@daily", "--end-at", end_at)

    times, warnings = capsys.readouterr()
    assert bool(times) is not is_past
    assert ("end date is in the past" in warnings) is is_past


def test_times_are_shown_only_within_the_dates(tell):
    dates = {"start_at": "2100-01-01", "end_at": "2100-01-02"}
    timing = {"cron": "0 9 * * *", "timezone": "Asia/Tokyo"}
    put_schedule(add, name="campaign", arguments={"left": 1}, **timing, **dates)
    flags = [f"--{name.replace('_', '-')}={value}" for name, value in (timing | dates).items()]

    heading, *times = tell("--next", "5")

    assert heading.endswith("from 2100-01-01 00:00:00 until 2100-01-02 23:59:59")
    assert [line.split()[1] for line in times] == ["2100-01-01", "2100-01-02"]
    assert tell("--next", "5", *flags) == times
    with pytest.raises(CommandError, match=r"end_at.*'soon'"):
        tell("--cron", "@daily", "--end-at", "soon")


def test_an_ended_schedule_has_no_times_and_no_warnings(tell):
    factories.CronScheduleFactory(job_name="tests.gone", next_run_at=NEVER)

    assert tell()[1:] == ["  ended"]
    assert json.loads("".join(tell("--json")))[0]["ended"]
    assert not check_stored_schedules(databases=["default"])
