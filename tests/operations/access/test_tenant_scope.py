"""For an operator who is limited to some tenants, other tenants' jobs don't exist."""

from __future__ import annotations

from functools import partial

import pytest
from django.contrib.auth.models import User

from django_pgjobs import JobContext
from django_pgjobs.exceptions import OperationError, ScheduleNotFound
from django_pgjobs.models import ActiveJob, AuditEntry, BulkAct, CompletedJob
from django_pgjobs.operations import UnfinishedFilter, UnsuccessfulFilter, actions, bulk
from django_pgjobs.operations.access.actors import has_permission
from django_pgjobs.operations.access.system_actors import SystemActor
from django_pgjobs.operations.actions import schedules, steps
from django_pgjobs.operations.actions.cancellations import cancel_with_children
from django_pgjobs.operations.actions.cloning import clone
from django_pgjobs.operations.actions.enqueueing import enqueue_job
from django_pgjobs.operations.actions.moves import move
from django_pgjobs.operations.actions.priorities import prioritize
from django_pgjobs.operations.actions.rescheduling import reschedule
from django_pgjobs.operations.actions.tenant_moves import TenantMove
from django_pgjobs.operations.filters import ChosenJobs
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.app.jobs import noop

pytestmark = pytest.mark.django_db

OWN, OTHER = 7, 8
ANNA = SystemActor(name="anna", tenants=frozenset({OWN}))


def tenants_of_user(user):
    return user.tenants


def rows_of(tenant):
    return [
        list(model.objects.filter(tenant_id=tenant).order_by("id").values())
        for model in (ActiveJob, CompletedJob)
    ]


def audited_tenants():
    return list(AuditEntry.objects.filter(actor="anna").values_list("tenants", flat=True))


@pytest.mark.parametrize(("tenants", "count"), [(None, 2), ([OWN], 1), ([0], 1), ([], 0)], ids=str)
def test_only_none_stands_for_all_tenants(settings, tenants, count):
    settings.PGJOBS = {"OPERATOR_TENANTS": f"{__name__}.tenants_of_user"}
    user = User(username="anna", is_superuser=True)
    user.tenants = tenants
    for tenant in (0, OWN):
        factories.pending_job(tenant_id=tenant)

    assert actions.count_matching(user, UnfinishedFilter(all=True)) == count


@pytest.mark.parametrize(
    ("action", "make"),
    [
        pytest.param(actions.cancel, factories.pending_job, id="cancel"),
        pytest.param(actions.purge, factories.completed_job, id="purge"),
        pytest.param(actions.redrive, factories.dead_job, id="redrive"),
        pytest.param(reschedule, factories.scheduled_job, id="reschedule"),
        pytest.param(partial(prioritize, priority=5), factories.pending_job, id="prioritize"),
        pytest.param(partial(move, queue="other"), factories.pending_job, id="move"),
    ],
)
def test_an_action_skips_the_jobs_of_other_tenants(action, make):
    own, other = make(tenant_id=OWN), make(tenant_id=OTHER)
    before = rows_of(OTHER)

    result = action(ANNA, [own.id, other.id])

    assert (result.skipped, rows_of(OTHER)) == ([other.id], before)
    assert audited_tenants() == [[OWN]]


@pytest.mark.parametrize(
    "action",
    [
        actions.force_stop,
        partial(actions.force_stop, run_again=True),
        partial(steps.send_message, name="approval"),
    ],
    ids=["force stop", "run again", "send message"],
)
def test_a_running_job_of_another_tenant_is_not_found(action):
    own, other = (factories.running_job(tenant_id=tenant) for tenant in (OWN, OTHER))

    assert (action(ANNA, own.id), action(ANNA, other.id)) == (True, False)
    assert set(map(tuple, audited_tenants())) == {(OWN,)}


def test_a_filter_does_not_reveal_the_ids_of_other_tenants():
    own, _ = (factories.pending_job(tenant_id=tenant) for tenant in (OWN, OTHER))

    result = actions.cancel_matching(ANNA, UnfinishedFilter(all=True))

    assert (result.cancelled, result.skipped) == ([own.id], [])


@pytest.mark.parametrize(
    "create",
    [
        lambda tenant: enqueue_job(ANNA, noop, {}, tenant=tenant),
        lambda tenant: clone(ANNA, factories.completed_job(tenant_id=tenant).id),
    ],
    ids=["enqueue", "clone"],
)
def test_no_job_is_created_for_another_tenant(create):
    create(OWN)
    for tenant in (OTHER, 0):
        with pytest.raises(OperationError):
            create(tenant)

    assert (ActiveJob.objects.get().tenant_id, audited_tenants()) == (OWN, [[OWN]])


@pytest.mark.parametrize(
    ("action", "enabled"),
    [
        (schedules.pause_schedule, True),
        (schedules.resume_schedule, False),
        (schedules.run_schedule, True),
    ],
)
def test_a_schedule_of_another_tenant_is_not_found(action, enabled):
    action(ANNA, factories.CronScheduleFactory(tenant_id=OWN, enabled=enabled).id)
    with pytest.raises(ScheduleNotFound):
        action(ANNA, factories.CronScheduleFactory(tenant_id=OTHER, enabled=enabled).id)

    assert audited_tenants() == [[OWN]]


@pytest.mark.parametrize(
    ("of_workflow", "of_child", "is_spared"),
    [(OWN, OWN, False), (OWN, OTHER, True), (OTHER, OWN, True)],
)
def test_a_child_is_cancelled_only_if_its_workflow_is_in_scope_too(
    declare, of_workflow, of_child, is_spared
):
    @declare
    def workflow(context: JobContext) -> None:
        context.step("spawn", lambda: noop.using(tenant=of_child, delay="1d").enqueue().id)
        context.sleep("rest", "1d")

    job = workflow.using(tenant=of_workflow).enqueue()
    run_jobs()

    cancel_with_children(ANNA, [job.id], reason="Left.")

    assert ActiveJob.objects.filter(job_name=noop.name).exists() == is_spared
    assert not AuditEntry.objects.filter(actor="anna").exclude(reason="Left.").exists()


def test_only_the_permissions_for_a_tenants_own_data_apply():
    own = {"view_payload", "view_activejob", "view_completedjob", "view_jobattempt"}
    own |= {"view_auditentry", "change_cronschedule", "change_quota", "change_tenantconfig"}
    shared = {
        "change_limit",
        "change_queueconfig",
        "manage_breaker",
        "manage_worker",
        "mute_error",
    }

    assert {name for name in own | shared if has_permission(ANNA, f"django_pgjobs.{name}")} == own


def test_the_tenants_of_a_user_can_be_model_instances(settings):
    settings.PGJOBS = {"OPERATOR_TENANTS": f"{__name__}.tenants_of_user"}
    user, tenant = User(username="anna", is_superuser=True), User(pk=OWN)
    user.tenants = [tenant]

    enqueue_job(user, noop, {}, tenant=tenant)

    assert bulk.ask(user, "cancel", UnfinishedFilter(tenant=tenant), total=1).tenants == [OWN]


def test_a_count_leaves_out_the_dead_jobs_of_other_tenants():
    for tenant in (OWN, OTHER):
        factories.dead_job(attempt=1, tenant_id=tenant)

    assert actions.count_matching(ANNA, UnsuccessfulFilter()) == 1
    for tenant, count in {OWN: 1, OTHER: 0}.items():
        assert actions.count_matching(ANNA, UnsuccessfulFilter(tenant=tenant)) == count


def test_an_operator_without_tenants_can_change_nothing():
    nobody, job = SystemActor(name="bob", tenants=frozenset()), factories.running_job()

    assert actions.cancel(nobody, [job.id]).skipped == [job.id]
    assert not actions.force_stop(nobody, job.id)
    assert not has_permission(nobody, actions.PAUSE_QUEUE)
    with pytest.raises(OperationError):
        bulk.stop(nobody, bulk.ask(None, "cancel", UnfinishedFilter(), total=1).pk)
    with pytest.raises(OperationError):
        clone(nobody, job.id)


@pytest.mark.parametrize("is_chosen", [False, True])
def test_a_preview_leaves_out_other_tenants(is_chosen):
    other, own = factories.running_job(tenant_id=OTHER), factories.pending_job(tenant_id=OWN)
    wanted = ChosenJobs((other.id, own.id)) if is_chosen else UnfinishedFilter()

    seen = bulk.preview(ANNA, wanted, "reschedule")

    assert (seen.count, seen.samples, seen.skipped) == (1, [own.id], {})


@pytest.mark.parametrize(
    ("actor", "tenant", "cancelled"), [(ANNA, None, [OWN]), (ANNA, OTHER, []), (None, 0, [0])]
)
def test_a_bulk_action_keeps_the_scope_of_its_request(actor, tenant, cancelled):
    for one in (0, OWN, OTHER):
        factories.pending_job(tenant_id=one)

    wanted = UnfinishedFilter() if tenant is None else UnfinishedFilter(tenant=tenant)
    bulk.work_on(bulk.ask(actor, "cancel", wanted, total=1).pk)

    act = BulkAct.objects.get()
    assert [job.tenant_id for job in CompletedJob.objects.all()] == act.tenants == cancelled
    assert (act.skipped, act.wanted.get("tenant")) == (0, tenant)


@pytest.mark.parametrize("tenants", [None, frozenset({OWN, OTHER})])
def test_a_bulk_action_that_reaches_other_tenants_cannot_be_stopped(tenants):
    bob = SystemActor(name="bob", tenants=tenants)
    own = bulk.ask(bob, "cancel", UnfinishedFilter(tenant=OWN), total=1)
    wider = bulk.ask(bob, "cancel", UnfinishedFilter(), total=1)

    assert bulk.stop(ANNA, own.pk)
    with pytest.raises(OperationError):
        bulk.stop(ANNA, wider.pk)

    assert audited_tenants() == [[OWN]]


def test_another_tenant_cannot_be_moved_between_shards():
    with pytest.raises(OperationError, match=f"Tenant {OTHER}"):
        TenantMove(ANNA, OTHER, source="default", target="eu")
