"""Pausing, capping, weighting and offboarding one tenant, in Python and with the commands."""

from __future__ import annotations

from datetime import datetime, timedelta
from uuid import UUID

import pytest
from django.contrib.auth.models import Group, User
from django.core.management import CommandError
from django.db import connection
from django.test.utils import CaptureQueriesContext

from django_pgjobs import Limit, tenant_number
from django_pgjobs import operations as ops
from django_pgjobs.exceptions import OperationError, PermissionRequired
from django_pgjobs.models import ActiveJob, AuditEntry, CronSchedule, Quota, TenantConfig
from django_pgjobs.models.internal import LimitOverride
from django_pgjobs.testing import advance, run_jobs
from tests import factories
from tests.app.jobs import noop
from tests.management.calls import answer, run

pytestmark = pytest.mark.django_db

ACME = UUID("7f1c2a9e-51b0-4c57-9d55-0a8e3b6f4d21")
HOUR = timedelta(hours=1)


def caps():
    return dict(TenantConfig.objects.values_list("pk", "max_concurrent_jobs"))


class TestPause:
    def test_only_that_tenants_jobs_wait_and_its_cap_comes_back(self):
        ops.change_tenant(ACME, cap=5)
        paused, other = [noop.using(tenant=tenant).enqueue() for tenant in (ACME, 8)]

        assert [ops.pause_tenant(ACME), ops.pause_tenant(ACME)] == [True, False]
        run_jobs()

        assert (paused.status, other.status) == ("pending", "completed")
        assert caps() == {tenant_number(ACME): 0}
        assert [ops.resume_tenant(str(ACME)), ops.resume_tenant(ACME)] == [True, False]
        assert caps() == {tenant_number(ACME): 5}

    def test_it_ends_by_itself(self):
        ops.change_tenant(7, cap=5)
        ops.pause_tenant(7, until=factories.server_now() + HOUR)
        ops.pause_tenant(8)
        job = noop.using(tenant=7).enqueue()
        assert run_jobs() == []

        advance("2h")
        run_jobs()

        assert (job.status, caps()) == ("completed", {7: 5, 8: 0})
        entry = AuditEntry.objects.get(act="resume tenant")
        assert (entry.actor, entry.tenants) == ("maintenance", [7])

    def test_a_second_pause_extends_the_first_but_never_shortens_it(self):
        now = factories.server_now()
        ends = [now + 2 * HOUR, now + HOUR, now + 3 * HOUR, None, now + HOUR]

        changed = [ops.pause_tenant(7, until=end) for end in ends]

        assert changed == [True, False, True, True, False]
        assert TenantConfig.objects.get().paused_until is None

    def test_a_new_cap_waits_for_the_end_of_the_pause(self):
        ops.pause_tenant(7)

        ops.change_tenant(7, cap=3, weight=30)

        assert caps() == {7: 0}
        ops.resume_tenant(7)
        assert (caps(), TenantConfig.objects.get().quota_weight) == ({7: 3}, 30)

    def test_a_writer_that_knows_only_the_cap_leaves_no_end_behind(self):
        ops.pause_tenant(7, until=factories.server_now() + HOUR)
        for cap in (4, 0):
            TenantConfig.objects.update(max_concurrent_jobs=cap)

        advance("2h")
        run_jobs()

        assert caps() == {7: 0}
        assert ops.resume_tenant(7)
        assert caps() == {7: 4}

    def test_it_keeps_the_default_weight(self, settings):
        settings.PGJOBS = {"DEFAULT_QUOTA_WEIGHT": 50}

        ops.pause_tenant(7)

        assert TenantConfig.objects.get().quota_weight == 50


@pytest.mark.parametrize(
    ("pause", "subject"), [(ops.pause_tenant, 7), (ops.pause, "email"), (ops.pause_job, noop)]
)
def test_a_bare_duration_ends_any_pause_in_the_future(pause, subject):
    with pytest.raises(OperationError, match="in the past"):
        pause(subject, until="2h ago")

    assert pause(subject, until="2h")

    end = datetime.fromisoformat(AuditEntry.objects.get().details["until"])
    assert round((end - factories.server_now()) / HOUR) == 2


@pytest.mark.parametrize(
    "numbers", [{}, {"cap": -1}, {"cap": 2**31}, {"cap": True}, {"weight": 0}, {"weight": "3"}]
)
def test_an_invalid_number_changes_nothing(numbers):
    with pytest.raises(OperationError):
        ops.change_tenant(7, **numbers)

    assert caps() == {}


class TestNames:
    @pytest.fixture(autouse=True)
    def _names(self, settings):
        settings.PGJOBS = {"TENANT_NAMES": "auth.Group"}
        Group.objects.create(pk=7, name="Acme")

    def test_a_name_or_an_instance_is_its_tenant(self):
        ops.pause_tenant("acme")

        assert caps() == {7: 0}
        assert ops.resume_tenant(Group.objects.get())

    @pytest.mark.parametrize("tenant", ["Acne", "", None, 1.5])
    def test_anything_else_is_refused(self, tenant):
        with pytest.raises(OperationError):
            ops.pause_tenant(tenant)

    def test_a_name_that_is_another_tenants_key_is_refused(self):
        noop.using(tenant="acme").enqueue()

        with pytest.raises(OperationError, match="text:acme"):
            ops.offboard_tenant("acme")
        ops.pause_tenant("text:acme")

        assert caps() == {tenant_number("acme"): 0}

    def test_the_commands_take_a_name(self):
        assert "Acme (7): paused" in run("pgjobs_pause", "--tenant", "Acme", "--until", "2h")
        shown = answer("pgjobs_tenant", "Acme", "--cap", "5", "--weight", "30")
        assert (shown["is_paused"], shown["cap"], shown["weight"]) == (True, 5, 30)

        run("pgjobs_resume", "--tenant", "Acme")

        assert caps() == {7: 5}
        assert "cap: none" in run("pgjobs_tenant", "7", "--cap", "none")


def test_a_user_of_one_tenant_reaches_no_other(settings):
    settings.PGJOBS = {"OPERATOR_TENANTS": "tests.operators.only_tenant_7"}
    user = User.objects.create_superuser("anna")

    for operation in (ops.pause_tenant, ops.resume_tenant, ops.offboard_tenant):
        with pytest.raises(OperationError, match="access"):
            operation(8, user=user)
        operation(7, user=user)


@pytest.mark.parametrize(
    "command",
    [
        "pgjobs_pause email --tenant 7",
        "pgjobs_tenant 7 --cap 1 --dry-run",
        "pgjobs_tenant 7 --cap 1 --offboard",
    ],
)
def test_options_that_could_be_misread_together_are_refused(command):
    with pytest.raises(CommandError):
        run(*command.split())

    assert not AuditEntry.objects.exists()


class TestOffboarding:
    @pytest.fixture
    def work(self, declare):
        """A job whose failure hook records its calls in ``work.mailed``."""
        mailed = []

        @declare
        def mail(number):
            mailed.append(number)

        @declare(on_failure=mail, limits=Limit("crm", per_day=50, per_tenant=True))
        def work(number): ...

        # A worker stores the hooks.
        work.enqueue(0)
        run_jobs()
        return work, mailed

    def test_nothing_of_the_tenant_is_left_and_nothing_of_another_has_changed(self, work):
        job, mailed = work
        for tenant in (7, 70):
            factories.CronScheduleFactory(name="digest", tenant_id=tenant, enabled=False)
            Quota.objects.create(tenant_id=tenant, max_backlog=9)
            ops.change_limit("crm", tenant=tenant, per_period=9)
            ops.pause_tenant(tenant)
        leaving, staying = [job.using(tenant=tenant).enqueue(tenant) for tenant in (7, 70)]

        preview = ops.offboard_tenant(7, dry_run=True)
        assert (preview.schedules, preview.cancelled) == (["digest"], [leaving.id])
        assert ActiveJob.objects.count() == 2
        result = ops.offboard_tenant(7)
        run_jobs()

        assert (result.schedules, result.remaining, mailed) == (["digest"], [], [])
        assert (leaving.status, staying.status) == ("cancelled", "pending")
        for model in (ActiveJob, CronSchedule, Quota, TenantConfig):
            assert list(model.objects.values_list("tenant_id", flat=True)) == [70]
        assert LimitOverride.objects.get().gate.endswith("70")

    def test_a_dry_run_reports_the_same_jobs(self, work):
        job, _mailed = work
        failed, waiting = [job.using(tenant=7).enqueue(number) for number in (1, 2)]
        ops.cancel(failed)
        earlier_hook = ActiveJob.objects.exclude(pk=waiting.id).get()

        results = [ops.offboard_tenant(7, dry_run=dry_run).cancelled for dry_run in (True, False)]

        assert results == [[waiting.id, earlier_hook.pk]] * 2
        assert not ActiveJob.objects.exists()

    @pytest.mark.parametrize("options", [[], ["--dry-run"]])
    def test_a_tenant_with_nothing_stored_is_refused(self, options):
        factories.pending_job(tenant_id=8)

        with pytest.raises(CommandError, match="Nothing is stored"):
            run("pgjobs_tenant", str(ACME), "--offboard", *options)

        assert not AuditEntry.objects.exists()

    def test_a_tenant_that_has_left_can_be_offboarded_again(self):
        ops.change_tenant(7, cap=5)
        factories.completed_job(tenant_id=8)

        for tenant in (7, 7, 8):
            assert ops.offboard_tenant(tenant).remaining == []

        assert caps() == {}

    def test_hooks_run_if_asked(self, work):
        job, mailed = work
        job.using(tenant=7).enqueue(7)

        run("pgjobs_tenant", "7", "--offboard", "--run-hooks")
        run_jobs()

        assert mailed == [7]

    def test_the_tenant_stays_paused_while_a_job_is_running(self):
        ops.pause_tenant(7, until=factories.server_now() + HOUR)
        running = factories.running_job(tenant_id=7)

        result = ops.offboard_tenant(7)

        assert (result.cancelled, result.remaining) == ([], [running.pk])
        config = TenantConfig.objects.get()
        assert (config.is_paused, config.paused_until) == (True, None)
        with pytest.raises(CommandError, match=str(running.pk)):
            run("pgjobs_tenant", "7", "--offboard")
        assert AuditEntry.objects.filter(act="cancel jobs").count() == 1

    @pytest.mark.django_db(transaction=True)
    def test_it_waits_for_a_running_job_and_cancels_what_that_enqueued(self, monkeypatch):
        running = factories.running_job(tenant_id=7)

        def finish(seconds):
            noop.using(tenant=7).enqueue()
            ActiveJob.objects.filter(pk=running.pk).delete()

        module = "django_pgjobs.operations.actions.tenant_offboarding"
        monkeypatch.setattr(f"{module}.sleep", finish)
        result = ops.offboard_tenant(7)

        assert (len(result.cancelled), result.remaining) == (2, [])
        assert (ActiveJob.objects.count(), caps()) == (0, {})

    def test_tenant_0_and_the_callers_own_are_refused(self, declare):
        @declare(max_attempts=1)
        def leave():
            ops.offboard_tenant(7)

        with pytest.raises(OperationError, match="Tenant 0"):
            ops.offboard_tenant(0)
        leave.using(tenant=7).enqueue()
        with pytest.raises(OperationError, match="tenant=0"):
            run_jobs()

        assert caps() == {}

    def test_a_schedule_in_code_is_refused_before_anything_changes(self):
        factories.CronScheduleFactory(name="digest", tenant_id=7, owner="shop")

        with pytest.raises(OperationError, match="digest"):
            ops.offboard_tenant(7)

        assert caps() == {}

    def test_an_override_needs_its_permission(self, work, settings):
        settings.PGJOBS = {"OPERATOR_TENANTS": "tests.operators.only_tenant_7"}
        ops.change_limit("crm", tenant=7, per_period=9)

        with pytest.raises(PermissionRequired, match="change_limit"):
            ops.offboard_tenant(7, user=User.objects.create_superuser("anna"))

    def test_more_jobs_take_no_more_statements(self):
        counts = []
        for tenant, jobs in ((7, 2), (8, 20)):
            factories.pending_jobs(jobs, tenant_id=tenant)
            with CaptureQueriesContext(connection) as queries:
                ops.offboard_tenant(tenant)
            counts.append(len(queries))

        assert counts[1] <= counts[0]
