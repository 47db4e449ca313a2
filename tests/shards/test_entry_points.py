"""An action has the same shards, permission and reason in the admin, a command and Python."""

from __future__ import annotations

import inspect
from datetime import timedelta
from io import StringIO
from typing import Any, NamedTuple

import pytest
from django.contrib.auth.models import Permission, User
from django.core.management import call_command, get_commands

from django_pgjobs import operations as ops
from django_pgjobs.exceptions import OperationError, PermissionRequired
from django_pgjobs.models import AuditEntry, BulkAct, Limit
from django_pgjobs.operations.bulk import KINDS
from django_pgjobs.shards import ask_each, on_shard
from django_pgjobs.testing import run_jobs
from tests import factories

from .conftest import ABROAD, down
from .jobs import where

ADMIN = "/admin/django_pgjobs/"
ANY = ops.UnfinishedFilter(all=True)


class Action(NamedTuple):
    """The ways to take an action. ``form`` is a URL and its data."""

    call: Any
    form: tuple[str, dict]
    command: str = ""
    shards: tuple[str, ...] = ("home", "eu")


def call(function, *args, **options):
    return lambda **more: function(*args, **options, **more)


def form(path, **data):
    return path, {"reason": "Why.", **data}


def button(path, action, key):
    return path, {"action": action, "_selected_action": key}


ACTIONS = {
    "cancel": Action(
        call(ops.start_bulk_action, "cancel", ANY), form("activejob/cancel/?all=1"), "cancel --all"
    ),
    "purge": Action(
        call(ops.start_bulk_action, "purge", ANY),
        form("activejob/purge/?all=1"),
        "purge --all --no-input",
    ),
    "reschedule": Action(
        call(ops.start_bulk_action, "reschedule", ANY),
        form("activejob/reschedule/?all=1"),
        "reschedule --all",
    ),
    "move": Action(
        call(ops.start_bulk_action, "move", ANY, queue="new"),
        form("activejob/move/?all=1", to_queue="new"),
        "move --all --to-queue new",
    ),
    "redrive": Action(
        call(ops.redrive_matching, ops.UnsuccessfulFilter(all=True)),
        form("completedjob/redrive/?status=dead&all=1", pace="all"),
        "redrive --all",
    ),
    "enqueue": Action(
        call(ops.enqueue, where, tenant=ABROAD),
        form(f"activejob/enqueue/?job={where.name}", tenant=ABROAD),
        f"enqueue {where.name} --tenant {ABROAD}",
        ("eu",),
    ),
    "pause": Action(
        call(ops.pause, "email"),
        form("queueconfig/pause/?", queue="email"),
        "pause email",
    ),
    "pause job": Action(
        call(ops.pause_job, where),
        form(f"activejob/pause-job/?job={where.name}"),
        f"pause --job {where.name}",
    ),
    "pause tenant": Action(
        call(ops.pause_tenant, ABROAD),
        form(f"tenantconfig/pause/?tenant={ABROAD}"),
        f"pause --tenant {ABROAD}",
        ("eu",),
    ),
    "cap tenant": Action(
        call(ops.change_tenant, ABROAD, cap=2),
        form(f"tenantconfig/cap/?tenant={ABROAD}", max_concurrent_jobs=2),
        f"tenant {ABROAD} --cap 2",
        ("eu",),
    ),
    "target": Action(
        call(ops.set_target, "email", 60), ("queueconfig/email/change/?", {"target": "60"})
    ),
    "limit": Action(
        call(ops.change_limit, "sms", per_period=0),
        form("limit/sms/change/?", per_period_override=0),
    ),
    "open": Action(call(ops.open_breaker, "bank"), form("breaker/open/?id=bank")),
    "close": Action(call(ops.close_breaker, "bank"), form("breaker/close/?id=bank")),
    "probe": Action(
        call(ops.probe_breaker, "bank"), button("breaker/?", "probe_breakers", "bank")
    ),
    "drain": Action(
        call(ops.drain_worker, "lost:1:a"), form("jobworker/drain/?id=lost:1:a"), "drain lost"
    ),
    "undrain": Action(
        call(ops.resume_worker, "idle:1:a"),
        button("jobworker/?", "resume_workers", "idle:1:a"),
        "drain idle --undo",
    ),
    "recover": Action(call(ops.recover_jobs, "lost:1:a"), form("jobworker/run/?id=lost:1:a")),
    "mute": Action(call(ops.mute_error, "ab12"), ("jobattempt/errors/?", {"fingerprint": "ab12"})),
}


@pytest.fixture(autouse=True)
def rows(shards):
    def fill():
        now = factories.server_now()
        factories.pending_job()
        factories.dead_job()
        factories.LimitFactory(name="sms")
        factories.BreakerFactory(name="bank", state="open", retry_at=now)
        factories.JobWorkerFactory(worker_id="idle:1:a", is_draining=True)
        factories.JobWorkerFactory(worker_id="lost:1:a", heartbeat_at=now - timedelta(minutes=2))
        factories.running_job(worker="lost:1:a", lease_expires_in=timedelta(seconds=20))

    ask_each(fill)


def logged():
    found = ask_each(lambda: set(AuditEntry.objects.values_list("reason", flat=True)))
    return {alias: reasons for alias, reasons in found.items() if reasons}


def post(client, path, data):
    return client.post(f"{ADMIN}{path}&shard=home", data)


@pytest.mark.parametrize("name", ACTIONS)
def test_a_function_reaches_its_shards_with_a_valid_reason(name):
    with pytest.raises(OperationError, match="reason"):
        ACTIONS[name].call(reason="\x00")
    ACTIONS[name].call(reason="Why.")

    assert logged() == {alias: {"Why."} for alias in ACTIONS[name].shards}


@pytest.mark.parametrize("name", [name for name in ACTIONS if ACTIONS[name].command])
def test_a_command_reaches_the_same_shards(name):
    call_command(*f"pgjobs_{ACTIONS[name].command} --reason Why.".split(), stdout=StringIO())

    assert logged() == {alias: {"Why."} for alias in ACTIONS[name].shards}


@pytest.mark.parametrize("name", ACTIONS)
def test_the_admin_reaches_the_same_shards_with_the_same_permission(client, name):
    action, user = ACTIONS[name], User.objects.create_user("anna", is_staff=True)
    user.user_permissions.set(Permission.objects.filter(codename__regex="^view_|add_tenant"))
    client.force_login(user)
    with pytest.raises(PermissionRequired) as refusal:
        action.call(user=user)
    post(client, *action.form)
    assert logged() == {}

    codename = refusal.value.permission.partition(".")[2]
    user.user_permissions.add(Permission.objects.get(codename=codename))
    post(client, *action.form)

    assert logged() == {alias: {action.form[1].get("reason", "")} for alias in action.shards}


def test_every_function_that_changes_something_takes_a_reason():
    functions = filter(inspect.isfunction, (getattr(ops, name) for name in ops.__all__))

    without = {one for one in functions if "reason" not in inspect.signature(one).parameters}

    assert without == {ops.count_matching, ops.inspect_job, ops.preview_bulk_action}


def test_every_bulk_action_has_all_entry_points():
    # A replay is an option of pgjobs_reschedule.
    kinds = set(KINDS) - {"replay"}

    assert kinds <= set(ACTIONS) & set(ops.__all__)
    assert {f"pgjobs_{name}" for name in kinds} <= set(get_commands())


@pytest.mark.parametrize("way", ["function", "command", "admin"])
def test_a_replay_reaches_all_shards(admin_client, declare, way):
    @declare
    def nap(context):
        context.sleep("nap", "1d")

    ask_each(lambda: factories.pending_job(job_name=nap.name, payload={}))
    run_jobs(nap)

    if way == "function":
        ops.start_bulk_action("replay", ANY, reason="Why.")
    elif way == "command":
        call_command("pgjobs_reschedule", "--replay", "--all", reason="Why.", stdout=StringIO())
    else:
        post(admin_client, *form("activejob/replay/?all=1"))

    assert logged() == {"home": {"Why."}, "eu": {"Why."}}


def test_a_preview_counts_all_shards():
    seen = ops.preview_bulk_action(ANY, action="purge")

    assert (seen.count, seen.affected) == (4, 2)


def test_stopping_a_bulk_action_stops_its_parts_and_no_other(admin_client):
    first = ops.start_bulk_action("cancel", ANY)
    second = ops.start_bulk_action("purge", ANY)

    post(admin_client, f"auditentry/{first}/change/?", {})
    with on_shard("home"):
        ops.stop_bulk_action(second)

    left = ask_each(lambda: [one.act for one in BulkAct.objects.filter(ended_at=None)])
    assert left == {"home": [], "eu": ["purge"]}


def test_saving_a_limit_again_updates_a_shard_that_was_down(admin_client):
    with down("eu"):
        post(admin_client, *ACTIONS["limit"].form)
    post(admin_client, *ACTIONS["limit"].form)

    assert ask_each(lambda: Limit.objects.get().per_period_override) == {"home": 0, "eu": 0}


@pytest.mark.parametrize("way", ["function", "command", "admin"])
def test_stop_and_run_again_reaches_the_shard_of_its_job(admin_client, way):
    with on_shard("eu"):
        job = factories.running_job(tenant_id=ABROAD)

    if way == "function":
        ops.force_stop(job.id, run_again=True, reason="Why.")
    elif way == "command":
        call_command("pgjobs_cancel", str(job.id), "--run-again", reason="Why.", stdout=StringIO())
    else:
        admin_client.post(f"{ADMIN}activejob/{job.id}/run-again/", {"reason": "Why."}, follow=True)

    job.refresh_from_db()
    assert (job.status, logged()) == ("pending", {"eu": {"Why."}})
