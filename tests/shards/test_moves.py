"""A tenant moves completely or not at all, whatever fails, and its jobs continue unaffected."""

from __future__ import annotations

import re
from datetime import timedelta
from inspect import signature
from io import StringIO

import psycopg
import pytest
from django.core import serializers
from django.core.management import CommandError, call_command
from django.db import Error, IntegrityError, connections, transaction

from django_pgjobs import enqueue_batch, get_job, schedule
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import OperationError, PermissionRequired, PgJobsError
from django_pgjobs.models import (
    ActiveJob,
    AuditEntry,
    Breaker,
    CronSchedule,
    JobAttempt,
    QueueConfig,
    Quota,
    TenantConfig,
)
from django_pgjobs.models.job_names import JobPause
from django_pgjobs.models.steps import JobCursor
from django_pgjobs.operations.actions import (
    open_breaker,
    pause,
    pause_job,
    redrive,
    tenant_moves,
)
from django_pgjobs.operations.actions.schedules import (
    pause_schedule,
    put_schedule,
    run_schedule,
)
from django_pgjobs.operations.actions.tenant_moves import TenantMove
from django_pgjobs.operations.schedules.declared_schedules import synchronize
from django_pgjobs.shards import ask_each, on_shard, shard_of
from django_pgjobs.store.shards.moves import list_prepared
from django_pgjobs.store.sql import statement
from django_pgjobs.testing import advance, make_job, run_jobs

from .conftest import ABROAD, down, layout
from .jobs import fail, gather, hourly, resume, where

pytestmark = pytest.mark.usefixtures("shards")

its = where.using(tenant=ABROAD)

CLAIM = (
    "UPDATE jobs_active SET status = 'running', fence_token = 1, locked_by = 'w', "
    "locked_at = now(), lease_expires = now()"
)


@pytest.fixture
def switch(settings):
    """Return a function that routes the tenant's new jobs to "home" and returns the move."""

    def switch():
        settings.PGJOBS = layout()
        return TenantMove(None, ABROAD, source="eu", target="home", patience=timedelta(0))

    return switch


@pytest.mark.slow
def test_a_moved_job_is_unchanged(switch):
    its.using(delay=timedelta(hours=1), priority=4, unique_key='"(,)\\', tags=["ü"]).enqueue()
    before = ActiveJob.objects.using("eu").values().get()

    assert switch().run().unfinished == 1

    assert ask_each(lambda: list(ActiveJob.objects.values())) == {"home": [before], "eu": []}


def test_loading_a_moved_job_keeps_its_first_shard_from_reusing_the_id(switch, settings):
    moved = its.enqueue()
    switch().run()
    dump = serializers.serialize("json", ActiveJob.objects.using("home"))
    # As in a new database.
    connections["eu"].cursor().execute("SELECT setval('jobs_id', %s, false)", [moved.id])

    for row in serializers.deserialize("json", dump):
        row.save(using="home")

    settings.PGJOBS = layout(ABROAD)
    assert its.enqueue().id > moved.id


def test_a_moved_job_is_loaded_with_a_warning_if_its_first_shard_is_down(switch):
    moved = its.enqueue()
    switch().run()
    dump = serializers.serialize("json", ActiveJob.objects.using("home"))
    ActiveJob.objects.using("home").update(priority=5)
    (row,) = serializers.deserialize("json", dump)

    with down("eu"), pytest.warns(RuntimeWarning, match="'eu'"):
        row.save(using="home")

    assert ActiveJob.objects.using("home").get(pk=moved.id).priority == 0


def test_rows_are_moved_without_jit_compilation(switch):
    its.enqueue()
    seen = set()

    def note_jit(execute, sql, params, many, context):
        if "list_links" in sql or "put_jobs" in sql:
            database = context["connection"]
            seen.add((database.alias, *database.connection.execute("SHOW jit").fetchone()))
        return execute(sql, params, many, context)

    source, target = connections["eu"], connections["home"]
    for connection in (source, target):
        connection.cursor().execute("SET jit = on")
    with source.execute_wrapper(note_jit), target.execute_wrapper(note_jit):
        switch().run()

    assert seen == {("eu", "off"), ("home", "off")}
    assert source.connection.execute("SHOW jit").fetchone() == ("on",)


@pytest.mark.parametrize(
    ("stop", "model"), [(pause, QueueConfig), (pause_job, JobPause), (open_breaker, Breaker)]
)
def test_jobs_that_an_operator_has_stopped_stay_stopped(switch, declare, stop, model):
    @declare(name="bank", queue="bank", breaker="bank")
    def transfer(): ...

    transfer.using(tenant=ABROAD).enqueue()
    stop(None, "bank")
    # As on a shard that was added afterwards.
    model.objects.using("home").all().delete()

    with pytest.raises(OperationError, match="'bank'"):
        switch().run()

    stop(None, "bank")
    assert switch().run().unfinished == 1
    assert run_jobs() == []


def test_a_move_leaves_the_jobs_and_schedules_of_a_pinned_queue_alone(switch):
    make_job(its.using(queue="events"), "running")
    for queue in ("events", "default"):
        put_schedule(None, where, name=queue, cron="@daily", tenant=ABROAD, queue=queue)
    with on_shard("eu"):
        pause(None, "events")
        pause_job(None, where)

    assert switch().run() == tenant_moves.Moved(schedules=1)


def test_the_jobs_of_all_batches_are_counted_and_logged(switch, monkeypatch):
    monkeypatch.setattr(tenant_moves, "BATCH", 1)
    twin = its.using(unique_key="k").enqueue()
    make_job(its, "dead")
    its.enqueue()
    move = switch()
    its.using(unique_key="k").enqueue()

    assert move.run() == tenant_moves.Moved(unfinished=2, finished=1, twins=[twin.id])
    assert list(AuditEntry.objects.order_by("pk").values_list("act", "jobs", "tenants")) == [
        ("hold tenant", None, [ABROAD]),
        ("move tenant", 3, [ABROAD]),
        ("release tenant", None, [ABROAD]),
    ]


def test_a_move_cannot_run_inside_a_transaction(switch):
    with transaction.atomic(using="home"), pytest.raises(OperationError, match="transaction"):
        switch().hold()


def test_every_column_is_moved():
    of_attempts = {"fence_token", "locked_at", "locked_by", "lease_expires", "progress"}
    of_attempts |= {"inspect_until", "inspection", "cancel_end_reason", "cancel_cause_id"}
    of_attempts |= {"baseline", "baseline_at"}
    left_out = {*of_attempts, "cancel_requested", "is_probe", "claim_order", "epoch"}
    columns = {field.column for field in ActiveJob._meta.fields} - left_out

    assert [name for name in columns if f"(job).{name}" not in statement("move/put_jobs")] == []


@pytest.mark.slow
def test_a_moved_batch_continues_with_its_earlier_results(switch):
    members = [its.prepare(), its.using(delay=timedelta(hours=1)).prepare()]
    batch = enqueue_batch(members, on_success=gather.using(tenant=ABROAD).prepare())
    run_jobs()

    switch().run()

    assert run_jobs() == []
    advance("2h")
    assert sorted(run_jobs()[-1].result) == ["eu", "home"]
    assert batch.progress().completed == 2


def test_a_batch_moves_with_a_job_that_had_the_key_of_its_member(switch):
    its.using(unique_key="k").enqueue()
    batch = enqueue_batch([its.using(unique_key="k").prepare()])

    switch().run()

    assert shard_of(batch.id) == "home"


def test_cursors_attempts_dead_jobs_and_keys_are_moved(switch):
    resumed, dead, once, plain = (
        one.using(tenant=ABROAD).enqueue() for one in (resume, fail, hourly, where)
    )
    run_jobs(raise_errors=False)

    switch().run()
    advance("10m")
    run_jobs()

    assert resumed.result == "from eu to home"
    assert ask_each(JobAttempt.objects.count) == {"home": 2, "eu": 0}
    assert (shard_of(dead.id), shard_of(plain.id)) == ("home", "eu")
    assert redrive(None, [dead.id]).redriven == [dead.id]
    assert hourly.using(tenant=ABROAD).enqueue().id == once.id


def test_a_moved_checkpoint_remembers_the_step_that_it_follows(switch):
    resume.using(tenant=ABROAD).enqueue()
    run_jobs(raise_errors=False)
    assert JobCursor.objects.using("eu").update(after_step=2) == 1

    switch().run()

    assert JobCursor.objects.using("home").get().after_step == 2


def test_moved_jobs_of_a_group_run_before_newer_ones(switch):
    for number in range(3):
        its.using(group="ledger", priority=number).enqueue(number)
    move = switch()
    move.hold()
    its.using(group="ledger", priority=9).enqueue(3)
    assert run_jobs() == []

    move.run()

    assert [run.arguments["number"] for run in run_jobs()] == [0, 1, 2, 3]


def test_a_group_keeps_its_order_while_processes_disagree_on_the_shard(switch, settings):
    switch().hold()
    for number in range(5):
        settings.PGJOBS = layout() if number % 2 else layout(ABROAD)
        its.using(group="ledger").enqueue(number)

    switch().run()

    assert [run.arguments["number"] for run in run_jobs()] == [0, 1, 2, 3, 4]


def test_a_late_job_that_is_moved_after_its_group_does_not_overtake_it(switch, settings):
    for number in range(3):
        settings.PGJOBS = layout(ABROAD)
        its.using(group="ledger").enqueue(number)
        switch().run()

    assert [run.arguments["number"] for run in run_jobs()] == [0, 1, 2]


def test_a_started_job_keeps_its_position_when_moved_there_and_back(switch, settings):
    later = its.using(group="ledger", delay=timedelta(hours=1)).enqueue()
    begun = resume.using(tenant=ABROAD, group="ledger").enqueue()
    run_jobs(raise_errors=False)

    switch().run()
    settings.PGJOBS = layout(ABROAD)
    TenantMove(None, ABROAD, source="home", target="eu").run()
    advance("2h")

    assert [run.id for run in run_jobs()] == [begun.id, later.id]


def test_a_new_job_can_wait_for_a_moved_one(switch):
    with connections["eu"].cursor() as cursor:
        cursor.execute("SELECT setval('jobs_id', nextval('jobs_id') + 100000000000)")
    parent = its.enqueue()
    switch().run()

    child = gather.using(tenant=ABROAD, after=parent).enqueue()
    run_jobs()

    assert (child.result, child.id % 100) == (["home"], 0)


def test_jobs_linked_to_a_job_that_stays_are_not_moved(switch):
    pinned = its.using(queue="events").enqueue()
    child = its.using(after=pinned).enqueue()
    grandchild = its.using(after=child).enqueue()
    free = its.enqueue()

    assert switch().run().stayed == [child.id, grandchild.id]

    run_jobs()
    assert [job.result for job in (pinned, child, grandchild, free)] == ["eu", "eu", "eu", "home"]


def test_a_duplicate_of_a_job_on_the_target_is_kept_and_reported(switch):
    old = its.using(unique_key="k").enqueue()
    move = switch()
    its.using(unique_key="k").enqueue()

    assert move.run().twins == [old.id]
    assert len(run_jobs()) == 2


@pytest.mark.parametrize("is_there", [False, True])
def test_schedules_cap_weight_and_quotas_are_moved(switch, is_there):
    pause_schedule(None, put_schedule(None, where, name="x", cron="@daily", tenant=ABROAD).pk)
    TenantConfig.objects.using("eu").create(
        tenant_id=ABROAD, max_concurrent_jobs=2, quota_weight=30
    )
    Quota.objects.using("eu").create(tenant_id=ABROAD, max_pending_jobs=5)
    move = switch()
    if is_there:
        CronSchedule.objects.create(
            name="x", tenant_id=ABROAD, job_name=where.name, cron_expression="@daily"
        )

    move.hold()
    move.run()
    move.run()

    assert ask_each(CronSchedule.objects.count) == {"home": 1, "eu": 0}
    assert not CronSchedule.objects.get().enabled
    assert TenantConfig.objects.values_list("max_concurrent_jobs", "quota_weight").get() == (2, 30)
    assert Quota.objects.get().max_pending_jobs == 5


@pytest.mark.parametrize("is_there", [False, True])
def test_a_moved_run_still_waits_for_the_other_runs_of_its_schedule(switch, is_there):
    row = put_schedule(None, where, name="x", cron="@daily", tenant=ABROAD, overlap="skip")
    run_schedule(None, row.pk)
    move = switch()
    if is_there:
        CronSchedule.objects.create(
            name="x", tenant_id=ABROAD, job_name=where.name, cron_expression="@daily"
        )

    move.hold()
    move.run()

    assert ActiveJob.objects.get().meta["exclusive"] == CronSchedule.objects.get().pk


def test_a_schedule_that_is_written_during_a_move_fires_once(switch):
    put_schedule(None, where, name="x", cron="@hourly", tenant=ABROAD)
    move = switch()
    move.hold()

    put_schedule(None, where, name="x", cron="@hourly", tenant=ABROAD, arguments={"number": 2})
    advance("1h", schedules=["x"])
    move.run()

    assert [run.arguments for run in run_jobs()] == [{"number": 2}]


@pytest.mark.parametrize("was_there", [False, True])
def test_a_deploy_during_a_move_resumes_no_schedule(switch, settings, declare, was_there):
    def states():
        rows = CronSchedule.objects.filter(tenant_id=ABROAD, removed_at=None)
        return dict(rows.values_list("name", "enabled"))

    @declare(name="tests.wages")
    def pay():
        pass

    schedule(pay, name="old", cron="@hourly", tenant=ABROAD)
    if was_there:
        switch()
        synchronize(registry)
        settings.PGJOBS = layout(ABROAD)
    synchronize(registry)
    pause_schedule(None, CronSchedule.objects.using("eu").get(name="old").pk)
    switch().hold()

    schedule(pay, name="new", cron="@hourly", tenant=ABROAD)
    synchronize(registry)
    assert ask_each(states) == {"home": {"new": True}, "eu": {"old": False}}

    switch().run()
    assert ask_each(states) == {"home": {"new": True, "old": False}, "eu": {}}


def test_a_hold_waits_for_a_claim_that_has_not_seen_it(switch, addresses):
    its.enqueue()

    with psycopg.connect(addresses["eu"]) as worker:
        worker.execute(CLAIM + " WHERE NOT EXISTS (TABLE tenant_config)")
        with pytest.raises(OperationError, match="still claiming"):
            switch().hold()


def test_the_admin_does_not_lift_a_hold(switch, admin_client):
    its.enqueue()
    switch().hold()
    values = {"max_concurrent_jobs": 5, "quota_weight": 10, "priority_boost": 0, "post": "yes"}

    for page in ("change", "delete"):
        admin_client.post(f"/admin/django_pgjobs/tenantconfig/{ABROAD}/{page}/?shard=eu", values)

    assert run_jobs() == []


def test_a_running_job_is_waited_for_and_the_hold_is_a_problem(switch):
    running = make_job(its, "running")

    with pytest.raises(OperationError, match=f"Job {running.pk} is still running"):
        switch().run()

    with pytest.raises(SystemExit):
        call_command("pgjobs_health", stdout=(out := StringIO()))
    assert re.search(r"eu: .*[Tt]enant 7 .*mov", out.getvalue())
    switch().release()
    assert ask_each(TenantConfig.objects.count) == {"home": 0, "eu": 0}


def test_why_does_not_suggest_raising_the_cap_of_a_held_tenant(switch):
    job = its.enqueue()
    switch().hold()

    call_command("pgjobs_why", job.id, stdout=(out := StringIO()))

    assert "for a move" in out.getvalue()
    assert "cap" not in out.getvalue()


def test_a_hold_has_no_button_because_no_page_releases_it(switch, admin_client):
    switch().hold()

    problems = admin_client.get("/admin/django_pgjobs/").context["problems"]

    assert [remedy for problem, remedy in problems if "for a move" in problem.text] == [None, None]


def test_a_job_that_is_claimed_at_the_last_moment_is_not_moved(switch, addresses):
    job = its.enqueue()

    def claim_first(execute, text, *rest):
        if "lock_jobs_of_tenant" in text:
            with psycopg.connect(addresses["eu"]) as worker:
                worker.execute(CLAIM)
        return execute(text, *rest)

    with connections["eu"].execute_wrapper(claim_first), pytest.raises(OperationError):
        switch().run()

    assert (shard_of(job.id), job.status) == ("eu", "running")


def test_a_locked_row_prevents_the_whole_move(switch, addresses, monkeypatch):
    monkeypatch.setattr(tenant_moves, "_LOCK_TIMEOUT", "50ms")
    jobs = [its.enqueue(), its.enqueue()]

    with psycopg.connect(addresses["eu"]) as other:
        other.execute("SELECT FROM jobs_active WHERE id = %s FOR UPDATE", [jobs[1].id])
        with pytest.raises(OperationError, match=r"locks .*rows.*tenant 7"):
            switch().run()

    assert ask_each(ActiveJob.objects.count) == {"home": 0, "eu": 2}


@pytest.mark.parametrize("then", ["run", "release"])
@pytest.mark.parametrize(
    ("before", "has_arrived"),
    [
        ("put_related_rows", False),
        ("PREPARE TRANS", False),
        ("move tenant", False),
        ("COMMIT PREPARED", True),
        ("release_tenant", True),
    ],
)
def test_after_a_crash_each_job_runs_once(switch, addresses, before, has_arrived, then):
    ids = [its.enqueue().id for _ in range(3)]
    move = switch()

    def crash(execute, text, params, *rest):
        if before in f"{text} {params}":
            with psycopg.connect(addresses["eu"]) as killer:
                for alias in addresses:
                    pid = connections[alias].connection.info.backend_pid
                    killer.execute("SELECT pg_terminate_backend(%s, 10000)", [pid])
        return execute(text, params, *rest)

    with (
        connections["eu"].execute_wrapper(crash),
        connections["home"].execute_wrapper(crash),
        pytest.raises(Error),
    ):
        move.run()
    for alias in addresses:
        connections[alias].close()
    assert [get_job(job_id).status for job_id in ids] == ["pending"] * 3

    getattr(move, then)()

    there = "home" if has_arrived or then == "run" else "eu"
    assert [(run.id, run.result) for run in run_jobs()] == [(job_id, there) for job_id in ids]
    assert list_prepared(connections["eu"], "") == []


@pytest.mark.parametrize(
    ("target", "message"),
    [("home", "still go to 'eu'"), ("eu", "two different"), ("mars", "two different")],
)
def test_an_invalid_move_holds_nothing(target, message):
    with pytest.raises(CommandError, match=message):
        call_command("pgjobs_move_tenant", ABROAD, "--from=eu", f"--to={target}")

    assert ask_each(TenantConfig.objects.count) == {"home": 0, "eu": 0}


def test_a_move_needs_the_permission_to_change_tenants(django_user_model):
    with pytest.raises(PermissionRequired):
        TenantMove(django_user_model.objects.create(), ABROAD, source="eu", target="home")


#: A statement, a guard in it, its replacement, and the test that must then fail.
MUTANTS = {
    "hold": (
        "hold_tenant",
        "::bigint, 0)",
        "::bigint, NULL)",
        test_moved_jobs_of_a_group_run_before_newer_ones,
    ),
    "order": (
        "put_related_rows",
        "since DESC",
        "since",
        test_moved_jobs_of_a_group_run_before_newer_ones,
    ),
    "running": (
        "take_jobs",
        "gone.status <> 'running'",
        "true",
        test_a_job_that_is_claimed_at_the_last_moment_is_not_moved,
    ),
    "fence": (
        "put_jobs",
        "job_id, 0,",
        "job_id, kept.fence_token,",
        test_cursors_attempts_dead_jobs_and_keys_are_moved,
    ),
    "parents": (
        "put_jobs",
        " AS has_parents",
        " AND false AS has_parents",
        test_a_moved_batch_continues_with_its_earlier_results,
    ),
    "links": (
        "list_links",
        "IS TRUE AS",
        "AND false AS",
        test_jobs_linked_to_a_job_that_stays_are_not_moved,
    ),
    "ids": (
        "maintain/advance_sequence",
        "AS is_moved",
        "AS is_moved WHERE false",
        test_a_new_job_can_wait_for_a_moved_one,
    ),
}


@pytest.mark.exhaustive
@pytest.mark.parametrize("guard", MUTANTS)
def test_a_test_fails_without_each_guard(request, monkeypatch, guard):
    name, old, new, test = MUTANTS[guard]
    name = name if "/" in name else f"move/{name}"
    assert old in statement(name)
    changed = {name: statement(name).replace(old, new)}
    monkeypatch.setattr(
        "django_pgjobs.store.execute.statement", lambda one: changed.get(one, statement(one))
    )

    with pytest.raises((AssertionError, IntegrityError, PgJobsError, pytest.fail.Exception)):
        test(*map(request.getfixturevalue, signature(test).parameters))


@pytest.mark.slow
def test_a_hold_times_out_if_the_tenant_settings_are_locked(switch, addresses):
    TenantConfig.objects.using("eu").create(tenant_id=ABROAD)

    with psycopg.connect(addresses["eu"]) as other:
        other.execute("SELECT FROM tenant_config FOR UPDATE")
        with pytest.raises(OperationError, match="locks the settings of tenant 7 on 'eu'"):
            switch().hold()
