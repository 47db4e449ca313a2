"""The on_failure hook of a cancelled job ends before its successor starts."""

from __future__ import annotations

import pytest

from django_pgjobs import JobContext, enqueue_batch, get_job, operations
from django_pgjobs.models import ActiveJob
from django_pgjobs.monitoring.diagnosis import diagnose_row
from django_pgjobs.operations.actions import forecasts
from django_pgjobs.testing import run_jobs
from tests.app.jobs import noop
from tests.producer.attempts import running

pytestmark = pytest.mark.usefixtures("tables")


@pytest.fixture
def done():
    return []


@pytest.fixture
def export(declare, done):
    """A unique job that stops when it is cancelled. The queue of its hook is paused."""
    operations.pause("cleanup")

    @declare(name="clean_up", queue="cleanup", max_attempts=1)
    def clean_up(label: str):
        done.append("cleaned")
        if label == "stubborn":
            raise PermissionError
        if label == "again":
            export.enqueue("from the hook")

    @declare(name="export", unique_by=[], on_failure=clean_up)
    def export(context: JobContext, label: str):
        if label == "unaware" or not context.is_cancelled:
            done.append(label)

    return export


def restart(export, label="old", **options):
    """Return the successor and the hook of a job that has stopped for its cancellation."""
    old = export.enqueue(label)
    with running(**options):
        old.cancel()
        new = export.enqueue("new")
    assert not run_jobs()
    return new, ActiveJob.objects.get(job_name="clean_up")


def hook_labels():
    hooks = ActiveJob.objects.filter(job_name="clean_up").order_by("pk")
    return [hook.payload["label"] for hook in hooks]


def run_hooks():
    operations.resume("cleanup")
    run_jobs(raise_errors=False)
    assert not ActiveJob.objects.exists()


@pytest.mark.parametrize("crashes", [False, True])
@pytest.mark.parametrize("label", ["old", "stubborn", "again"])
def test_the_hook_comes_first_however_it_ends(export, done, label, crashes):
    restart(export, label, crashes=crashes)
    run_hooks()

    assert done == ["cleaned", "new"]


@pytest.mark.parametrize("action", [operations.cancel, operations.purge])
def test_removing_the_hook_releases_the_successor(export, done, action):
    _, hook = restart(export)
    action([hook.pk])
    run_jobs()

    assert done == ["new"]


@pytest.mark.parametrize(("options", "label"), [({}, "new"), ({"replace": True}, "newest")])
def test_the_waiting_successor_holds_the_key(export, done, options, label):
    new, _ = restart(export)
    assert export.using(**options).enqueue("newest").id == new.id
    run_hooks()

    assert done == ["cleaned", label]


def test_the_diagnosis_names_the_hook(export):
    new, hook = restart(export)

    diagnosis = diagnose_row(ActiveJob.objects.get(pk=new.id), shows_errors=True, tenants=None)

    assert f"on_failure hook, job #{hook.pk} (clean_up)" in diagnosis.reasons[0]


def test_an_enqueue_after_the_end_waits_too(export, done):
    old = export.enqueue("old")
    with running():
        old.cancel()
    new = export.enqueue("new")
    run_jobs()
    diagnosis = diagnose_row(ActiveJob.objects.get(pk=new.id), shows_errors=True, tenants=None)
    run_hooks()

    assert "on_failure hook" in diagnosis.reasons[0]
    assert done == ["cleaned", "new"]


def test_a_fallback_does_not_wait_for_the_hook(export):
    old = export.enqueue("old")
    with running():
        old.cancel()
        fallback = noop.using(after_failed=old).enqueue()
    run_jobs()

    assert fallback.status == "completed"


def test_a_fallback_of_a_deleted_job_is_not_taken_for_its_hook(export, done):
    parent = noop.using(queue="later").enqueue()
    operations.pause("later")
    old = export.using(unique_key="k").enqueue("old")
    with running():
        old.cancel()
        new = export.using(unique_key="k", after=parent).enqueue("new")
        noop.using(after_failed=old, after=new).enqueue()
    assert operations.purge(old).purged
    operations.resume("later")
    run_hooks()

    assert get_job(new.id).status == "completed"


def test_a_successor_that_is_cancelled_first_leaves_the_old_jobs_work_alone(export, done):
    old = export.enqueue("unaware")
    with running():
        old.cancel()
        export.enqueue("second").cancel()
        third = export.enqueue("third")
    run_hooks()

    assert done == ["unaware"]
    assert third.status == "completed"


@pytest.mark.parametrize("expires", [False, True])
def test_only_the_old_job_runs_a_hook_if_its_successor_ends_first(export, expires):
    old = export.enqueue("old")
    with running():
        old.cancel()
        new = export.enqueue("new")
        if expires:
            ActiveJob.objects.filter(pk=new.id).update(expires_at="2020-01-01T00:00Z")
            run_jobs()
        else:
            new.cancel()
        assert new.status == "cancelled"

    assert hook_labels() == ["old"]


def test_a_successor_that_is_cancelled_later_runs_its_hook(export):
    old = export.enqueue("old")
    with running():
        old.cancel()
        new = export.enqueue("new")
    new.cancel()

    assert hook_labels() == ["old", "new"]


def test_the_preview_says_whether_cancelling_a_successor_starts_a_hook(export):
    old = export.enqueue("old")
    with running():
        old.cancel()
        new = export.enqueue("new")
        _, early_notes = forecasts.forecast_cancel([[new.id]])
    _, late_notes = forecasts.forecast_cancel([[new.id]])

    assert dict(early_notes) == {}
    assert dict(late_notes) == {new.id: forecasts.STARTS_HOOK}


class TestInAGroup:
    @pytest.fixture
    def report(self, declare, done):
        @declare(name="report")
        def report():
            done.append("report")

        return report.using(group="account")

    def test_the_successor_keeps_its_position_while_it_waits(self, export, report, done):
        restart(export.using(group="account"))
        report.enqueue()
        assert not run_jobs()
        run_hooks()

        assert done == ["cleaned", "new", "report"]

    def test_cancelling_the_successor_lets_the_group_go_on(self, export, report, done):
        new, _ = restart(export.using(group="account"))
        report.enqueue()
        assert not run_jobs()
        new.cancel()
        run_jobs()

        assert done == ["report"]

    def test_a_job_that_waits_for_a_parent_is_still_passed_over(self, export, report, done):
        new, _ = restart(export)
        noop.using(group="account", after=new).enqueue()
        report.enqueue()
        run_jobs()

        assert done == ["report"]


class TestAHookThatWaitsForAJob:
    """The successor and a later report are in the group "account"."""

    @pytest.fixture(params=["job", "batch", "duplicate", "dependent", "workflow", "other group"])
    def start_deleting(self, request, declare, done):
        """A function that enqueues a deletion in a group, and returns what to wait for."""

        @declare(name="delete", unique_by=[])
        def delete():
            done.append("delete")

        @declare(name="child")
        def child(context: JobContext, group: str):
            deletion = delete.using(group=group)
            context.wait_for_job("end", context.step("start", lambda: deletion.enqueue().id))

        def start(group):
            deletion = delete.using(group=group)
            if request.param == "duplicate":
                deletion.enqueue()
            if request.param == "other group":
                child.using(group="storage").enqueue(group)
            enqueue = {
                "job": deletion.enqueue,
                "batch": lambda: enqueue_batch([deletion.prepare()]),
                "duplicate": lambda: enqueue_batch([deletion.prepare()]),
                "dependent": lambda: noop.using(after=deletion.enqueue()).enqueue(),
                "workflow": lambda: child.enqueue(group),
                "other group": noop.using(group="storage").enqueue,
            }[request.param]
            return "batch" if request.param in {"batch", "duplicate"} else "job", enqueue().id

        return start

    @pytest.fixture
    def restart_and_report(self, declare, done, start_deleting):
        operations.pause("cleanup")

        @declare(name="clean_up", queue="cleanup")
        def clean_up(context: JobContext, label: str):
            kind, awaited = context.step("start", lambda: list(start_deleting(label)))
            wait = context.wait_for_batch if kind == "batch" else context.wait_for_job
            wait("end", awaited)
            done.append("cleaned")

        @declare(name="export", unique_by=[], on_failure=clean_up)
        def export(context: JobContext, label: str):
            if not context.is_cancelled:
                done.append(label)

        @declare(name="report")
        def report():
            done.append("report")

        def play(*, deleting_in):
            restart(export.using(group="account"), label=deleting_in)
            report.using(group="account").enqueue()
            run_hooks()

        return play

    def test_the_group_goes_on_if_that_job_is_in_it(self, restart_and_report, done):
        restart_and_report(deleting_in="account")

        assert done == ["report", "delete", "cleaned", "new"]

    def test_the_successor_keeps_its_position_otherwise(self, restart_and_report, done):
        restart_and_report(deleting_in="other")

        assert done == ["delete", "cleaned", "new", "report"]
