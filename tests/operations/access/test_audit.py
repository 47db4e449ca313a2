"""The audit log."""

from __future__ import annotations

import importlib
import inspect
import pkgutil
import socket

import psycopg
import pytest
from django.contrib.auth.models import User
from django.db import connections, transaction
from django.urls import reverse

from django_pgjobs import operations
from django_pgjobs.models import AuditEntry
from django_pgjobs.operations import actions, copies, environment
from django_pgjobs.operations.access.audit import audit_origin, record
from django_pgjobs.operations.actions import (
    enqueueing,
    erasure,
    limits,
    moves,
    mutes,
    queues,
    rescheduling,
    steps,
)
from tests import factories
from tests.app.jobs import noop
from tests.operations.performing import (
    ACTS,
    DEAD,
)
from tests.store.rows import FUTURE

pytestmark = pytest.mark.quick


@pytest.fixture
def anna(db):
    return User.objects.create_superuser("anna")


def entries():
    """Return the audit log entries, oldest first."""
    rows = AuditEntry.objects.order_by("id")
    return [(row.actor, row.act, row.subject, row.jobs, row.reason) for row in rows]


#: Functions that take an actor and change nothing.
READS = {
    "count_jobs",
    "count_matching",
    "find_batches",
    "find_forbidden_tenant",
    "find_running",
    "inspect_job",
    "is_in_tenant_scope",
    "may_access_tenant",
    "is_visible",
    "has_permission",
    "preview",
    "preview_shard",
    "preview_tenant",
    "require",
    "start_inspection",
    "tenant_scope",
    "ids_in_tenant_scope",
    # These are helpers of the operations.
    "format_attribution",
    "cancel_and_erase",
    "cancel_next_runs",
    "actor_name",
    "record",
    "record_jobs",
    "record_for_tenant",
    "resolve_tenant",
    "read_new_tenant",
    "copy_finished_keys",
    "editing_settings",
    "raise_if_locked",
    "pause_for_erasure",
    "end_erasure_pause",
}


#: With the actions of the tables' owner, which the admin role may not perform.
ALL_ACTS = ACTS | {
    "adopt_copy": lambda who: copies.adopt_copy(who, ["default"]),
    "change_mark": lambda who: environment.change_mark(who, "staging"),
    "rename_environment": lambda who: environment.rename_environment(who, "production"),
}


def functions_of_actors():
    """Return the names of all public functions that take an actor."""
    modules = pkgutil.walk_packages(operations.__path__, f"{operations.__name__}.")
    return {
        name
        for module in (importlib.import_module(found.name) for found in modules)
        for name, function in vars(module).items()
        if inspect.isfunction(function)
        and not name.startswith("_")
        and "actor" in inspect.signature(function).parameters
    }


def test_every_function_that_changes_something_is_covered():
    assert functions_of_actors() - READS == set(ALL_ACTS)


@pytest.mark.parametrize("name", ALL_ACTS)
def test_every_operation_is_logged_in_its_own_transaction(anna, name, settings):
    settings.PGJOBS = {**getattr(settings, "PGJOBS", {}), "ENVIRONMENT": "staging"}
    database, blocks = connections["default"], []

    def note_transaction(execute, sql, *arguments):
        if sql.startswith('INSERT INTO "admin_audit_log"'):
            blocks.append(database.atomic_blocks[-1])
        return execute(sql, *arguments)

    with (outer := transaction.atomic()), database.execute_wrapper(note_transaction):
        ALL_ACTS[name](anna)
        written = entries()
        transaction.set_rollback(True)

    assert "anna" in {actor for actor, *_ in written}
    assert blocks[-1] is not outer
    assert entries() == []


def test_an_entry_says_who_did_what_to_which_jobs_and_why(anna):
    job = factories.pending_job(tenant_id=7)

    actions.cancel(anna, [job.id], reason="Twice.")
    actions.resume(None, factories.PausedQueueFactory(queue_name="email").pk)

    assert entries() == [
        ("anna", "cancel jobs", "", 1, "Twice."),
        ("the system", "resume queue", "email", None, ""),
    ]
    first = AuditEntry.objects.earliest("id")
    assert (first.details, first.tenants) == ({"ids": [job.id]}, [7])


def test_an_entry_has_the_tenants_of_all_its_jobs(db):
    actions.cancel(None, [factories.pending_job(tenant_id=one).id for one in (8, 0, 8)])

    assert AuditEntry.objects.get().tenants == [0, 8]
    assert record(None, "cancel jobs", tenants=[]).tenants == []


@pytest.mark.parametrize(
    "name",
    ["force_stop", "redrive_from_step", "send_message", "clone", "enqueue_job", "run_schedule"],
)
def test_an_entry_about_one_job_has_its_id_and_tenant(db, name):
    ACTS[name](None)

    entry, job_id = (
        AuditEntry.objects.latest("pk"),
        factories.query_value("SELECT currval('jobs_id')"),
    )
    assert (entry.details["ids"], entry.tenants) == ([job_id], [0])


def test_an_entry_has_the_new_values(db):
    time = "2100-01-01T00:00:00+00:00"

    actions.pause(None, "email", until=FUTURE)
    actions.pause_job(None, noop, until=FUTURE)
    queues.set_target(None, "email", 60)
    limits.override_limit(None, factories.LimitFactory().pk, "", concurrency=0, resume=True)
    rescheduling.reschedule(None, ids := [factories.pending_job().pk], at=FUTURE)
    moves.move(None, ids, job="tests.echo")

    assert [(row.subject, row.details) for row in AuditEntry.objects.order_by("pk")] == [
        ("email", {"until": time}),
        (noop.name, {"until": time}),
        ("email", {"target": "0:01:00"}),
        ("bank", {"at_a_time_override": "0", "resume": "True"}),
        ("", {"ids": ids, "at": time}),
        ("", {"ids": ids, "job": "tests.echo"}),
    ]


def test_a_duplicate_message_is_not_logged(db):
    job = factories.pending_job()

    sent = [steps.send_message(None, job.pk, "decision", key="k") for _ in range(2)]

    assert (sent, entries()) == (
        [True, False],
        [("the system", "send message", "decision", 1, "")],
    )


def test_a_purge_by_filter_records_its_reason(db):
    factories.dead_job()

    list(actions.iter_purges(None, DEAD, reason="Test data."))

    assert entries() == [("the system", "purge jobs", "", 1, "Test data.")]


def test_running_a_job_again_is_logged_as_a_stop_and_a_redrive(db):
    actions.force_stop(None, factories.running_job().pk, run_again=True, reason="Hung.")

    assert entries() == [
        ("the system", action, "", 1, "Hung.") for action in ("force stop job", "redrive jobs")
    ]


def test_the_entry_of_an_enqueue_says_if_it_was_a_duplicate(db):
    for _ in range(2):
        enqueueing.enqueue_job(None, noop, {}, unique_key="k")

    assert [row.details["created"] for row in AuditEntry.objects.order_by("id")] == [True, False]


def test_an_entry_counts_all_jobs_and_lists_the_first_thousand(db):
    entry = record(None, "cancel jobs", ids=range(1_001))

    assert (entry.jobs, entry.details["ids"]) == (1_001, list(range(1_000)))


def test_an_origin_applies_only_inside_its_block(db):
    with audit_origin("outer"):
        with audit_origin("inner"):
            assert record(None, "pause queue").origin == "inner"
        assert record(None, "pause queue").origin == "outer"
    assert record(None, "pause queue").origin == socket.gethostname()


def test_a_configuration_change_in_the_admin_is_logged(anna, client):
    client.force_login(anna)
    address = reverse("admin:django_pgjobs_tenantconfig_add")

    client.post(address, {"tenant_id": 7, "quota_weight": 20, "priority_boost": 0})

    assert entries() == [("anna", "change tenant", "7", None, "")]
    assert AuditEntry.objects.get().details == {"tenant_id": "7", "quota_weight": "20"}


def test_an_operation_that_changes_nothing_is_not_logged(anna):
    actions.cancel(anna, [1])
    actions.redrive(anna, [1])
    actions.purge(anna, [1])
    actions.resume(anna, "email")
    moves.move(anna, [1], queue="email")
    mutes.unmute(anna, "ab12")
    erasure.erase(anna, erasure.Person(tag="nobody"))

    assert entries() == []


@pytest.mark.parametrize(
    "act", ["UPDATE admin_audit_log SET actor = 'otto'", "DELETE FROM admin_audit_log"]
)
def test_audit_entries_cannot_be_changed_or_deleted(connection, act):
    record(None, "pause queue", "email")

    with pytest.raises(psycopg.errors.InsufficientPrivilege, match="changed or deleted"):
        connection.execute(act)
