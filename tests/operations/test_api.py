"""``django_pgjobs.operations``, and the shortcuts on job handles."""

from __future__ import annotations

import inspect
from datetime import datetime, timedelta
from types import SimpleNamespace

import pytest
from asgiref.sync import async_to_sync
from django.contrib.auth.models import AnonymousUser, Permission, User
from django.core.exceptions import PermissionDenied

from django_pgjobs import Limit, get_job, models, operations
from django_pgjobs.exceptions import OperationError, PermissionRequired
from django_pgjobs.models import ActiveJob, AuditEntry, CompletedJob
from django_pgjobs.models.steps import JobStep
from django_pgjobs.operations import Pace, Person, UnfinishedFilter, UnsuccessfulFilter, api
from django_pgjobs.operations.bulk import work_on
from django_pgjobs.testing import run_jobs
from tests import factories

pytestmark = pytest.mark.django_db

HOUR = timedelta(hours=1)


def pay(*, employee: int = 0) -> None: ...


def pending():
    return factories.pending_job().id


def dead():
    return factories.dead_job().id


def dead_with_step():
    job_id, now = dead(), factories.server_now()
    JobStep.objects.create(
        job_id=job_id, tenant_id=0, name="pay", kind="step", position=1, claim=1, started_at=now
    )
    return job_id


def paused_queue():
    return factories.PausedQueueFactory().queue_name


def opened_breaker():
    name = factories.BreakerFactory().name
    operations.open_breaker(name)
    return name


def unresponsive_worker():
    worker = factories.JobWorkerFactory(heartbeat_at=factories.server_now() - HOUR)
    factories.running_job(worker=worker.pk, lease_expires_in=timedelta(seconds=10))
    return worker.pk


def bulk_action():
    pending()
    return operations.start_bulk_action("cancel", UnfinishedFilter(all=True))


def muted_error():
    operations.mute_error("3f9c0b7d1e2a4c58")
    return "3f9c0b7d1e2a4c58"


def customer():
    factories.completed_job(meta={"tags": ["customer:42"]})
    return Person(tag="customer:42")


def matching(make, filter_):
    make()
    return filter_


#: Each operation that changes something, with a function that sets up and returns its arguments.
CHANGES = {
    "cancel": lambda: ((pending(),), {}),
    "force_stop": lambda: ((factories.running_job().id,), {}),
    "redrive": lambda: ((dead(),), {}),
    "redrive_from_step": lambda: ((dead_with_step(), "pay"), {}),
    "send_message": lambda: ((pending(), "decision"), {}),
    "reschedule": lambda: ((pending(),), {"delay": HOUR}),
    "prioritize": lambda: ((pending(), 5), {}),
    "clone": lambda: ((factories.dead_job(job_name="pay", payload={}).id,), {}),
    "purge": lambda: ((dead(),), {}),
    "erase": lambda: ((customer(),), {}),
    "cancel_matching": lambda: ((matching(pending, UnfinishedFilter(all=True)),), {}),
    "redrive_matching": lambda: ((matching(dead, UnsuccessfulFilter(all=True)),), {}),
    "start_bulk_action": lambda: (("cancel", matching(pending, UnfinishedFilter(all=True))), {}),
    "stop_bulk_action": lambda: ((bulk_action(),), {}),
    "pause": lambda: (("email",), {}),
    "resume": lambda: ((paused_queue(),), {}),
    "enqueue": lambda: (("pay",), {}),
    "pause_job": lambda: (("pay",), {}),
    "resume_job": lambda: ((operations.pause_job("pay") and "pay",), {}),
    "erase_tenant": lambda: ((factories.dead_job(tenant_id=7).tenant_id,), {}),
    "pause_tenant": lambda: ((7,), {}),
    "resume_tenant": lambda: ((operations.pause_tenant(7) and 7,), {}),
    "change_tenant": lambda: ((7,), {"cap": 3}),
    "offboard_tenant": lambda: ((factories.pending_job(tenant_id=7).tenant_id,), {}),
    "move": lambda: ((pending(),), {"queue": "other"}),
    "move_matching": lambda: (
        (matching(pending, UnfinishedFilter(all=True)),),
        {"queue": "other"},
    ),
    "set_target": lambda: (("email", HOUR), {}),
    "change_limit": lambda: ((factories.LimitFactory().name,), {"concurrency": 3}),
    "open_breaker": lambda: ((factories.BreakerFactory().name,), {}),
    "close_breaker": lambda: ((opened_breaker(),), {}),
    "probe_breaker": lambda: ((opened_breaker(),), {}),
    "put_schedule": lambda: (("pay",), {"name": "monthly", "cron": "0 6 1 * *"}),
    "delete_schedule": lambda: ((factories.CronScheduleFactory().name,), {}),
    "run_schedule": lambda: ((factories.CronScheduleFactory(job_name="pay").pk,), {}),
    "pause_schedule": lambda: ((factories.CronScheduleFactory().pk,), {}),
    "resume_schedule": lambda: ((factories.CronScheduleFactory(enabled=False).pk,), {}),
    "drain_worker": lambda: ((factories.JobWorkerFactory().pk,), {}),
    "resume_worker": lambda: ((factories.JobWorkerFactory(is_draining=True).pk,), {}),
    "recover_jobs": lambda: ((unresponsive_worker(),), {}),
    "mute_error": lambda: (("3f9c0b7d1e2a4c58",), {}),
    "unmute_error": lambda: ((muted_error(),), {}),
}


#: The permissions that each of them needs, and its action in the audit log.
RULES = {
    "cancel": ("cancel_job", "cancel jobs"),
    "force_stop": ("cancel_job", "force stop job"),
    "redrive": ("redrive_job", "redrive jobs"),
    "redrive_from_step": ("redrive_job", "redrive from step"),
    "send_message": ("message_job", "send message"),
    "reschedule": ("reschedule_job", "reschedule jobs"),
    "prioritize": ("reschedule_job", "change priority"),
    "clone": ("clone_job", "clone job"),
    "purge": ("purge_job", "purge jobs"),
    "erase": ("erase_job", "erase jobs"),
    "cancel_matching": ("cancel_job", "cancel jobs"),
    "redrive_matching": ("redrive_job", "redrive jobs"),
    "start_bulk_action": ("cancel_job", "cancel jobs"),
    "stop_bulk_action": ("cancel_job", "stop to cancel jobs"),
    "pause": ("pause_queue", "pause queue"),
    "resume": ("pause_queue", "resume queue"),
    "enqueue": ("enqueue_job", "enqueue job"),
    "pause_job": ("pause_queue", "pause job"),
    "resume_job": ("pause_queue", "resume job"),
    "erase_tenant": ("erase_job", "cancel_job", "erase jobs"),
    "pause_tenant": ("add_tenantconfig", "change_tenantconfig", "pause tenant"),
    "resume_tenant": ("change_tenantconfig", "resume tenant"),
    "change_tenant": ("add_tenantconfig", "change_tenantconfig", "change tenant"),
    "offboard_tenant": (
        *("add_tenantconfig", "change_tenantconfig", "delete_tenantconfig"),
        *("cancel_job", "delete_cronschedule", "delete_quota", "offboard tenant"),
    ),
    "move": ("move_job", "move jobs"),
    "move_matching": ("move_job", "move jobs"),
    "set_target": ("change_queueconfig", "set target"),
    "change_limit": ("change_limit", "change limit"),
    "open_breaker": ("manage_breaker", "open breaker"),
    "close_breaker": ("manage_breaker", "close breaker"),
    "probe_breaker": ("manage_breaker", "probe breaker"),
    "put_schedule": ("change_cronschedule", "run_schedule", "write schedule"),
    "delete_schedule": ("delete_cronschedule", "delete schedule"),
    "run_schedule": ("run_schedule", "run schedule"),
    "pause_schedule": ("pause_schedule", "pause schedule"),
    "resume_schedule": ("pause_schedule", "resume schedule"),
    "drain_worker": ("manage_worker", "drain worker"),
    "resume_worker": ("manage_worker", "resume worker"),
    "recover_jobs": ("manage_worker", "run jobs of silent worker"),
    "mute_error": ("mute_error", "mute error"),
    "unmute_error": ("mute_error", "unmute error"),
}


def user_with(*codenames):
    permissions = {f"django_pgjobs.{codename}" for codename in codenames}
    return SimpleNamespace(has_perm=permissions.__contains__, get_username=lambda: "ada")


@pytest.fixture
def paying(declare):
    return declare(name="pay", limits=Limit("bank", concurrency=2, per_minute=60))(pay)


def new_entries(name, **user):
    """Run an operation, and return the audit log entries that it adds."""
    args, kwargs = CHANGES[name]()
    if "reason" in inspect.signature(getattr(operations, name)).parameters:
        kwargs["reason"] = "Ticket 7"
    before = list(AuditEntry.objects.values_list("pk", flat=True))
    getattr(operations, name)(*args, **kwargs, **user)
    added = AuditEntry.objects.exclude(pk__in=before)
    return {(one.actor, one.reason == kwargs.get("reason", "")) for one in added}


def test_every_function_is_exported_and_covered():
    members = inspect.getmembers(api, inspect.isfunction)
    functions = {name for name, function in members if function.__module__ == api.__name__}

    assert functions == {*CHANGES, "count_matching", "inspect_job", "preview_bulk_action"}
    assert functions <= set(operations.__all__)


@pytest.mark.parametrize("name", CHANGES)
def test_an_operation_works_without_a_user_and_records_its_reason(paying, name):
    assert new_entries(name) == {("the system", True)}


@pytest.mark.parametrize("name", CHANGES)
def test_an_operation_is_recorded_under_its_user(paying, name):
    *permissions, action = RULES[name]

    assert new_entries(name, user=user_with(*permissions)) == {("ada", True)}
    assert AuditEntry.objects.latest("pk").act == action


@pytest.mark.parametrize("name", CHANGES)
def test_a_reason_that_cannot_be_stored_is_rejected(paying, name):
    args, kwargs = CHANGES[name]()

    with pytest.raises(OperationError, match="reason"):
        getattr(operations, name)(*args, **kwargs, reason="\0")


@pytest.mark.parametrize("name", CHANGES)
def test_a_user_needs_the_permission(paying, name):
    with pytest.raises(PermissionRequired):
        new_entries(name, user=user_with())

    assert not AuditEntry.objects.filter(actor="ada").exists()


@pytest.mark.parametrize(
    "spell",
    [
        int,
        str,
        get_job,
        lambda one: [one],
        lambda one: {str(one)},
        lambda one: iter([get_job(one)]),
        lambda one: ActiveJob.objects.filter(pk=one),
    ],
    ids=["id", "string", "handle", "list", "set", "iterator", "queryset"],
)
def test_jobs_are_ids_or_handles_and_one_or_many(spell):
    job_id = factories.pending_job(id=4711).id
    factories.pending_job(id=4)

    assert operations.cancel(spell(job_id)).cancelled == [4711]


@pytest.mark.parametrize("jobs", [None, "", "abc", b"12", True, 1.5, -1, 2**63, [[1]], ["9" * 30]])
def test_an_invalid_id_is_rejected_and_the_transaction_stays_usable(jobs):
    pending()

    with pytest.raises(OperationError, match=r"\bid\b"):
        operations.cancel(jobs)

    assert ActiveJob.objects.count() == 1


def test_a_text_can_list_several_ids():
    ids = [factories.pending_job(id=one).id for one in (4711, 4712)]

    assert operations.cancel("#4711, #4712").cancelled == ids


def test_the_wrong_kind_of_filter_is_rejected():
    with pytest.raises(OperationError, match="UnfinishedFilter"):
        operations.cancel_matching(UnsuccessfulFilter())
    with pytest.raises(OperationError, match="UnsuccessfulFilter"):
        operations.count_matching({"queue": "email"})


def test_jobs_are_counted_and_previewed():
    factories.pending_jobs(2, queue_name="email")
    pending()
    emails = UnfinishedFilter(queue="email")

    assert operations.count_matching(emails) == operations.preview_bulk_action(emails).count == 2


def test_a_bulk_action_reschedules_to_the_given_time():
    job, at = factories.pending_job(), factories.server_now() + HOUR

    work_on(operations.start_bulk_action("reschedule", UnfinishedFilter(all=True), at=at))

    assert ActiveJob.objects.get(pk=job.pk).scheduled_at == at


@pytest.mark.parametrize(
    ("action", "at", "named"),
    [
        ("delete", None, "purge"),
        ("redrive", None, "UnsuccessfulFilter"),
        ("cancel", datetime.fromisoformat("2030-01-01T00:00Z"), "reschedule"),
        ("reschedule", datetime.fromisoformat("2030-01-01T00:00"), "aware"),
    ],
)
def test_an_invalid_bulk_action_is_rejected(action, at, named):
    with pytest.raises(OperationError, match=named):
        operations.start_bulk_action(action, UnfinishedFilter(all=True), at=at)


def test_a_limit_can_be_closed_before_any_worker_has_started_and_then_restored(paying):
    job = paying.enqueue()

    operations.change_limit("bank", concurrency=0)
    while_closed = run_jobs()
    operations.change_limit("bank", concurrency=None)

    assert while_closed == []
    assert [run.job.pk for run in run_jobs()] == [job.id]


def test_changing_one_number_of_a_limit_keeps_the_other(paying):
    operations.change_limit("bank", concurrency=5)
    operations.change_limit(paying.definition.limits[0], per_period=7)

    limit = models.Limit.objects.get()
    assert (limit.at_a_time_override, limit.per_period_override) == (5, 7)


@pytest.mark.parametrize(
    ("name", "numbers", "named"),
    [
        ("bnak", {"concurrency": 1}, "'bank'"),
        ("\0", {"concurrency": 1}, "x00"),
        ("bank", {}, "per_period"),
        ("bank", {"concurrency": -1}, "-1"),
        ("bank", {"concurrency": True}, "True"),
        ("bank", {"per_period": "3"}, "per_period"),
        ("bank", {"concurrency": 2**31}, "2147483648"),
    ],
)
def test_an_invalid_change_of_a_limit_is_rejected(paying, name, numbers, named):
    with pytest.raises(OperationError, match=named):
        operations.change_limit(name, **numbers)

    assert not AuditEntry.objects.exists()


def test_a_handle_cancels_and_redrives_and_shows_the_new_status(paying):
    job = paying.enqueue()
    seen = [job.status, job.redrive()]

    seen += [job.cancel(reason="Left."), job.status, job.cancel()]
    seen += [job.redrive(), job.status]

    assert seen == ["pending", False, True, "cancelled", False, True, "pending"]


def test_a_handle_asks_a_running_job_to_stop():
    job = get_job(factories.running_job().id)

    assert job.cancel() is True
    assert ActiveJob.objects.get().cancel_requested


def test_a_handle_works_from_async_code_and_checks_the_user(paying):
    job, user = paying.enqueue(), User.objects.create_user("bob")
    user.user_permissions.add(Permission.objects.get(codename="cancel_job"))

    assert async_to_sync(job.acancel)(user=user)
    with pytest.raises(PermissionRequired):
        async_to_sync(job.aredrive)(user=user)

    assert (CompletedJob.objects.get().status, AuditEntry.objects.get().actor) == (
        "cancelled",
        "bob",
    )


def test_a_job_declares_its_own_limit(declare):
    declared = declare(name="pay", concurrency=3)(pay)

    assert declared.definition.limits == (Limit("pay", concurrency=3),)


def bulk_cancel(pace):
    operations.start_bulk_action("cancel", UnfinishedFilter(all=True), pace=pace)


@pytest.mark.parametrize(
    ("call", "named"),
    [
        (lambda: bulk_cancel(5), "5"),
        (lambda: bulk_cancel(Pace(tolerance=10)), "tolerance=10"),
        (lambda: bulk_cancel(Pace(tolerance=-1)), "tolerance=-1"),
        (lambda: bulk_cancel(Pace(trial=2**31)), "trial=2147483648"),
        (lambda: bulk_cancel(Pace(trial=0.5)), "trial=0.5"),
        (lambda: bulk_cancel(Pace(rate=0)), "rate=0"),
        (lambda: bulk_cancel(Pace(trial=-1)), "trial=-1"),
        (lambda: bulk_cancel(Pace(rate="5")), "rate='5'"),
        (lambda: operations.set_target("email", True), "True"),
        (lambda: operations.pause("email", until=HOUR), "until"),
        (lambda: operations.pause("email", until=datetime(2100, 1, 1)), "aware"),
        (lambda: operations.set_target("e mail", HOUR), "'e mail'"),
        (lambda: operations.redrive_from_step(1, ""), "name"),
        (
            lambda: operations.start_bulk_action("purge", UnfinishedFilter(all=True), queue="a"),
            "queue .*move",
        ),
        (
            lambda: operations.start_bulk_action("purge", UnfinishedFilter(all=True), job="a"),
            "job .*move",
        ),
        (lambda: operations.cancel(1, user="root"), "'root'"),
    ],
)
def test_a_value_of_the_wrong_type_or_range_is_rejected(call, named):
    with pytest.raises(OperationError, match=named):
        call()

    assert not AuditEntry.objects.exists()


def test_a_missing_permission_makes_a_view_respond_with_403():
    with pytest.raises(PermissionDenied, match=r"anonymous.*cancel_job"):
        operations.cancel(1, user=AnonymousUser())
