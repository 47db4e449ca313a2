"""An operator is told about a job's dependents, and can stop the job without losing them."""

from __future__ import annotations

from io import StringIO

import pytest
from django.contrib.auth.models import Permission, User
from django.core.management import CommandError, call_command
from django.db import transaction

from django_pgjobs import enqueue_batch, operations
from django_pgjobs.exceptions import OperationError, PermissionRequired
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.operations import dependents, filters
from django_pgjobs.operations.filters import ChosenJobs
from django_pgjobs.store.finish.finishing import find_force_stopped
from django_pgjobs.store.gates.hooks import DeclaredHook, declare_hooks
from tests import factories
from tests.app.jobs import noop
from tests.store import calls, rows

JOBS = "/admin/django_pgjobs/activejob/"


@pytest.fixture
def hung(connection):
    """Return the running member of a batch with a callback, which has a dependent of its own."""
    enqueue_batch([noop.prepare()], on_success=noop.prepare())
    noop.using(after=ActiveJob.objects.get(status="blocked").pk).enqueue()
    return calls.claim_jobs(connection).jobs[0]


def statuses():
    return list(ActiveJob.objects.order_by("status").values_list("status", flat=True))


def describe(action, *ids, visible=ActiveJob.objects):
    return dependents.describe_dependents(action, ChosenJobs(ids), visible.all())


@pytest.mark.slow
def test_confirmations_and_commands_name_the_dependents(hung, admin_client):
    paths = [f"{hung.id}/force-stop/", f"{hung.id}/cancel/", "cancel/?status=running"]
    pages = [admin_client.get(JOBS + path).text for path in paths]
    warnings = StringIO()
    call_command("pgjobs_cancel", str(hung.id), "--force", stdout=StringIO(), stderr=warnings)

    first, second = ActiveJob.objects.order_by("pk")
    for text in (*pages, warnings.getvalue()):
        assert f"too (2): #{first.pk} {noop.name}, #{second.pk} {noop.name}." in text
    assert f"{hung.id}/run-again/" in pages[0]


def test_only_what_the_action_would_add_is_named(hung):
    assert describe("purge", hung.id) == describe("move", hung.id) == []
    assert describe("cancel", *ActiveJob.objects.values_list("pk", flat=True)) == []


@pytest.mark.parametrize(("jobs", "is_partial"), [(2, False), (4, True)])
def test_a_preview_says_if_it_has_not_checked_every_job(db, monkeypatch, jobs, is_partial):
    monkeypatch.setattr(filters, "EXAMINED_AT_MOST", 3)
    monkeypatch.setattr(dependents, "_SELECTED", 2)
    factories.pending_jobs(jobs)
    wanted = filters.UnfinishedFilter(all=True)

    caveats = dependents.describe_dependents("cancel", wanted, ActiveJob.objects.all())

    assert len(caveats) == is_partial


def test_the_dependents_of_all_pages_are_counted_and_the_first_are_named(db, monkeypatch):
    monkeypatch.setattr(filters, "EXAMINED_AT_MOST", 1)
    monkeypatch.setattr(dependents, "_NAMED", 1)
    first, _ = (rows.dependent_of(factories.running_job()) for _ in range(2))
    wanted = filters.UnfinishedFilter(status="running")

    (text,) = dependents.describe_dependents("cancel", wanted, ActiveJob.objects.all())

    assert text.endswith(f"too (2): #{first.pk} {noop.name}, …")


def test_a_fallback_is_not_counted_as_cancelled(connection):
    enqueue_batch([noop.prepare()], always=noop.prepare())
    noop.using(after=ActiveJob.objects.get(status="blocked").pk).enqueue()

    (text,) = describe("purge", ActiveJob.objects.get(status="pending").pk)

    assert "failure (1)" in text


def test_hidden_jobs_are_not_named_and_a_cut_off_count_says_so(hung, monkeypatch):
    monkeypatch.setattr(dependents, "_COUNTED", 1)

    (text,) = describe("cancel", hung.id, visible=ActiveJob.objects.filter(pk=hung.id))

    assert "(1+)" in text
    assert noop.name not in text


def test_the_old_attempt_is_fenced_and_the_dependents_keep_waiting(connection, hung):
    operations.cancel(hung.id)

    assert operations.force_stop(hung.id, run_again=True)

    assert sorted(statuses()) == ["blocked", "blocked", "pending"]
    assert find_force_stopped(connection, [(hung.id, hung.fence_token)], worker_id=calls.WORKER)
    (again,) = calls.claim_jobs(connection).jobs
    assert not calls.complete(connection, hung)
    assert calls.complete(connection, again) == [hung.id]


def test_the_job_keeps_its_position_and_its_hook_does_not_run(connection):
    first, _second = (noop.using(group="g", max_attempts=1).enqueue() for _ in range(2))
    declare_hooks(connection, [DeclaredHook(job_name=noop.name, hook_name="hook", queue="q")])
    calls.claim_jobs(connection)

    assert operations.force_stop(first, run_again=True)

    head = connection.execute("SELECT job_id FROM pgjobs_next_of_group('group 0/g')").fetchone()
    assert (head, len(statuses())) == ((first.id,), 2)


def test_a_job_that_cannot_run_again_keeps_running(connection):
    job = factories.running_job(payload={"$erased": True})

    with transaction.atomic():
        with pytest.raises(OperationError, match=str(job.id)):
            operations.force_stop(job, run_again=True)

        assert statuses() == ["running"]


@pytest.mark.parametrize("codename", ["cancel_job", "redrive_job"])
def test_it_needs_both_permissions(hung, client, codename):
    user = User.objects.create_user("ann", is_staff=True)
    user.user_permissions.set(Permission.objects.filter(codename__in=[codename, "view_activejob"]))
    client.force_login(user)

    assert client.get(f"{JOBS}{hung.id}/run-again/").status_code == 403
    with pytest.raises(PermissionRequired):
        operations.force_stop(hung.id, run_again=True, user=user)


@pytest.mark.parametrize("arguments", ["--all", "{0} --dry-run", "{0} --children", "{1}"])
def test_the_command_takes_only_the_ids_of_running_jobs(connection, arguments):
    words = arguments.format(factories.running_job().id, factories.pending_job().id).split()

    with pytest.raises(CommandError):
        call_command("pgjobs_cancel", *words, "--run-again", stdout=StringIO())

    assert sorted(statuses()) == ["pending", "running"]
    assert not CompletedJob.objects.exists()
