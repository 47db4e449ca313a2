"""Operations on schedules: pause, resume, run now, create, update and delete.

A schedule that is declared in code has the name of its codebase in ``owner``. For one that was
created at run time, ``owner`` is empty. A *firing* is the job that a schedule is about to enqueue,
and a *slot* is a scheduled time.
"""

from __future__ import annotations

import warnings
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from datetime import UTC, datetime
from types import EllipsisType
from typing import Any, Final

from django.conf import settings as django_settings
from django.db import transaction
from django.db.models.functions import Now

from ...adapters.task_objects import Task, get_task_definition, is_task
from ...arguments.payloads import encode
from ...conf import get_connection, get_settings, get_shards
from ...cron.day_fields import refuse_ambiguous_days
from ...cron.policies import ON_TIME, Overlap
from ...cron.timetables import IntervalTimetable, read_timetable
from ...definitions.declarations import apply_declaration
from ...definitions.definition import JobDefinition, is_text
from ...definitions.registry import registry
from ...definitions.schedules.declaration import (
    Schedule,
    ScheduleOptions,
    build_schedule,
    stored_expression,
)
from ...definitions.schedules.slots import Defaults, build_firing
from ...definitions.schedules.tasks import read_task_schedule_options
from ...definitions.tenancy.schedule_keys import keep_schedule_key
from ...exceptions import (
    InvalidPayload,
    InvalidSchedule,
    OperationError,
    PermissionRequired,
    ScheduleNotFound,
)
from ...models import CronSchedule
from ...parsing import plain
from ...parsing.tenants import Tenant, plain_tenant, tenant_problems
from ...producer.jobs import Job
from ...producer.keys.former_names import job_aliases_json
from ...producer.tenants import default_tenant
from ...producer.waking import wake_queues
from ...shards import ask_each, on_shard
from ...store.connections.hidden_values import bound_on_server
from ...store.enqueue import find_declaration
from ...store.execute import JobId
from ...store.schedules import find_held_slots, fire_slots, list_unfinished_jobs
from ...store.shards.ids import list_held_tenants
from ..access.actors import Actor, actor_name, require
from ..access.audit import record
from ..access.tenants import (
    filter_by_tenants,
    find_forbidden_tenant,
    may_access_tenant,
    tenant_scope,
)
from ..all_shards import read_all_shards, shard_of_row
from ..schedules.schedule_columns import (
    changed_columns,
    columns_to_update,
    encrypted_columns,
    keep_key_order,
    refuse_second_schedule,
    route_schedule,
    shard_of_schedule,
)
from .reasons import as_reason
from .redrives import KeyLocked, key_lock_timeout

CHANGE_SCHEDULE: Final = "django_pgjobs.change_cronschedule"
DELETE_SCHEDULE: Final = "django_pgjobs.delete_cronschedule"
PAUSE_SCHEDULE: Final = "django_pgjobs.pause_schedule"
RUN_SCHEDULE: Final = "django_pgjobs.run_schedule"

_LONGEST_NAME: Final = 255

#: Points a warning at the caller of the public ``put_schedule()``.
_STACK_LEVEL: Final = 4


def pause_schedule(actor: Actor, schedule_id: int, *, reason: str = "") -> bool:
    """Pause a schedule. Return False if it was already paused.

    Jobs that it already enqueued aren't affected. Times that pass during the pause never fire.

    Raises:
        PermissionRequired: the actor may not pause schedules.
        ScheduleNotFound: the schedule doesn't exist.
    """
    require(actor, PAUSE_SCHEDULE)
    reason = as_reason(reason)
    with _locked(actor, schedule_id) as schedule:
        if not schedule.enabled:
            return False
        CronSchedule.objects.filter(pk=schedule_id).update(enabled=False, queued_slot_at=None)
        _record(actor, "pause schedule", schedule, reason)
    return True


def resume_schedule(actor: Actor, schedule_id: int, *, reason: str = "") -> bool:
    """Resume a schedule from its next scheduled time. Return False if it wasn't paused.

    Raises:
        PermissionRequired: the actor may not resume schedules.
        ScheduleNotFound: the schedule doesn't exist.
    """
    require(actor, PAUSE_SCHEDULE)
    reason = as_reason(reason)
    with _locked(actor, schedule_id) as schedule:
        if schedule.enabled:
            return False
        CronSchedule.objects.filter(pk=schedule_id).update(enabled=True)
        _record(actor, "resume schedule", schedule, reason)
    return True


def run_schedule(actor: Actor, schedule_id: int, *, reason: str = "") -> JobId:
    """Enqueue a schedule's job now, in addition to its scheduled times, and return the job id.

    This also works while the schedule is paused.

    Raises:
        PermissionRequired: the actor may not run schedules.
        ScheduleNotFound: the schedule doesn't exist.
        OperationError: its last job is unfinished and overlap isn't allowed, or the job is unique
            and a duplicate is unfinished.
    """
    require(actor, RUN_SCHEDULE)
    reason = as_reason(reason)
    conf = get_settings()
    defaults = Defaults(queue=conf.default_queue, max_attempts=conf.default_max_attempts)
    with _locked(actor, schedule_id) as schedule:
        connection = get_connection()
        _refuse_overlap(schedule)
        definition = registry.find(schedule.job_name)
        firing = build_firing(
            schedule.pk,
            schedule.name,
            slot=None,
            definition=definition,
            defaults=defaults,
            payload=encode(schedule.payload),
            tenant_id=schedule.tenant_id,
            timezone=schedule.timezone,
            declared=registry.schedules,
        )
        if definition is None:
            # This process lacks the job's code, so use the options that are stored for it.
            stored = find_declaration(connection, schedule.job_name)
            firing = apply_declaration(
                firing, stored, encode(schedule.payload), schedule.tenant_id
            )
        duplicates = (
            find_held_slots(connection, [firing], job_aliases_json())
            if firing.idempotency_key
            else []
        )
        if duplicates:
            raise OperationError(
                f"{schedule.job_name} is unique, and job {duplicates[0].job_id} is unfinished. "
                "Wait for that job or cancel it."
            )
        try:
            with key_lock_timeout():
                (fired,) = fire_slots(connection, [firing])
        except KeyLocked:
            raise OperationError(
                f"{schedule.job_name} is unique, and another transaction is enqueueing it right "
                "now. Try again."
            ) from None
        CronSchedule.objects.filter(pk=schedule_id).update(
            last_job_id=fired.job_id, last_run_at=Now()
        )
        wake_queues(connection, {fired.queue_name: 1})
        _record(actor, "run schedule", schedule, reason, ids=[fired.job_id])
    return fired.job_id


def _refuse_overlap(schedule: CronSchedule) -> None:
    """Raise OperationError if a locked schedule's last job is unfinished and may not overlap."""
    last_job_id = schedule.last_job_id
    if last_job_id is None or schedule.overlap == Overlap.ALLOW:
        return
    # As in the scheduler: check after taking the lock, in a separate statement.
    if list_unfinished_jobs(get_connection(), [JobId(last_job_id)]):
        raise OperationError(
            f"Schedule {schedule.name!r} doesn't allow overlapping jobs, and its last job, "
            f"#{last_job_id}, is unfinished. Wait for that job or cancel it."
        )


def put_schedule(
    actor: Actor,
    job: Job[..., Any] | Task | str,
    *,
    name: str,
    arguments: Mapping[str, Any] | None = None,
    reason: str = "",
    **options: Any,
) -> CronSchedule:
    """Create or update a schedule that isn't declared in code.

    Use this for schedules that are data, such as one per tenant in the tenant's time zone. After a
    change to its cron expression or time zone, a schedule doesn't fire for earlier times.

    Args:
        job: a function decorated with ``@job``, a Django task, or a job name.
        name: the schedule's name, which is unique within its tenant.
        arguments: the handler's arguments by name.
        **options: the fields of :class:`ScheduleOptions`: cron or every, timezone and so on.

    Raises:
        PermissionRequired: the actor may not both change and run this tenant's schedules.
        UnknownJob: no job with that name is registered in this process.
        InvalidSchedule: the schedule is invalid, or has no tenant although there is a current one.
        OperationError: the name is declared in code, or the schedule would change shards.
        ShardUnavailable: a shard that may have the schedule is down.
    """
    require(actor, CHANGE_SCHEDULE)
    # A user who can write a schedule can run any job.
    require(actor, RUN_SCHEDULE)
    reason = as_reason(reason)
    definition, defaults = _find_job(job, arguments)
    options = defaults | options
    given_options = ScheduleOptions(**options)
    schedule = build_schedule(
        definition,
        given_options,
        name=name,
        arguments={} if arguments is None else arguments,
        max_payload_bytes=get_settings().max_payload_bytes,
        has_explicit_tenant="tenant" in options,
    )
    _require_tenant_access(actor, schedule.options.tenant, CHANGE_SCHEDULE)
    _require_tenant_argument_access(actor, definition, arguments or {})
    if "tenant" not in options and definition.tenant_by is None:
        _check_current_tenant(schedule.name)
    # The tenants differ if the job's tenant_by has taken one from the arguments.
    if schedule.options.tenant != given_options.tenant:
        refuse_second_schedule(schedule.name, schedule.job_name)
    columns = _schedule_columns(schedule, given_options)
    key = {"name": schedule.name, "tenant_id": schedule.options.tenant}
    # ``columns`` keeps the plaintext, to compare with an existing row.
    encrypted = encrypted_columns(columns, schedule.options.tenant)
    tenant = schedule.options.tenant
    queue = columns["queue_name"]
    job_name = columns["job_name"]
    with (
        on_shard(route_schedule(schedule.name, tenant, queue, job_name)),
        transaction.atomic(using=get_settings().database),
        bound_on_server(get_connection()),
    ):
        row, is_new = CronSchedule.objects.select_for_update().get_or_create(
            **key, defaults=encrypted
        )
        if is_new and get_settings().database != shard_of_schedule(tenant, queue, job_name):
            raise OperationError(f"Schedule {name!r} was just moved to another shard. Try again.")
        if row.owner:
            raise OperationError(
                f"Schedule {name!r} is declared in the code of {row.owner!r}. Change it there."
            )
        # Store the string or UUID that the tenant id stands for, which the jobs inherit.
        keep_schedule_key(get_settings().database, *schedule.key, schedule.job_name)
        changed = changed_columns(row, columns)
        if is_new or "cron_expression" in changed:
            refuse_ambiguous_days(columns["cron_expression"])
            _warn_of_passed_start(schedule)
        if not is_new and changed:
            CronSchedule.objects.filter(pk=row.pk).update(**columns_to_update(encrypted, changed))
            row.refresh_from_db(using=get_settings().database)
        keep_key_order(row, encrypted["payload"])
        if is_new or changed:
            _record(actor, "write schedule", row, reason, details={"changed": sorted(changed)})
    return row


def _find_job(
    job: Job[..., Any] | Task | str, arguments: Mapping[str, Any] | None
) -> tuple[JobDefinition, dict[str, Any]]:
    """Return the definition of a schedule's job, and the options that a task brings along."""
    if is_task(job):
        definition = get_task_definition(job, InvalidSchedule)
        return definition, read_task_schedule_options(job, definition, arguments)
    name = job if isinstance(job, str) else job.name
    return registry.load(name) or registry.get(name), {}


def _schedule_columns(schedule: Schedule, given_options: ScheduleOptions) -> dict[str, Any]:
    """Return the column values to store for a schedule, with its payload in plain text."""
    columns = schedule.columns(default_timezone=django_settings.TIME_ZONE)
    # Store only the options that were passed. Copies of the job's own would go stale, and a
    # scheduler without the job's code reads those from its stored declaration.
    columns |= {"priority": given_options.priority, "max_attempts": given_options.max_attempts}
    # With shards, keep the queue's name, because it can decide which shard has the row.
    if not get_settings().shards:
        columns["queue_name"] = given_options.queue or ""
    return columns


def delete_schedule(
    actor: Actor, name: str, *, tenant: Tenant | EllipsisType = ..., reason: str = ""
) -> bool:
    """Delete a schedule. Return False if the tenant has none with this name.

    Jobs that it already enqueued aren't affected.

    Raises:
        PermissionRequired: the actor may not delete this tenant's schedules.
        OperationError: the schedule is declared in code, the tenant is moving between shards,
            or ``tenant`` is left out and only tenants have a schedule with this name.
        ShardUnavailable: a shard that may have the schedule is down.
    """
    require(actor, DELETE_SCHEDULE)
    reason = as_reason(reason)
    name = plain(name)
    if not is_text(name, _LONGEST_NAME):
        raise OperationError(f"name must be the name of a schedule, not {name!r}.")
    tenant_id = 0 if tenant is ... else plain_tenant(tenant)
    if problems := tenant_problems(tenant_id):
        raise OperationError(" ".join(problems))
    _require_tenant_access(actor, tenant_id, DELETE_SCHEDULE)
    if get_settings().shards:
        # Refuse while the tenant is being moved. The move could carry the row to a shard that has
        # already been searched.
        held_by_shard = read_all_shards(lambda: list_held_tenants(get_connection()))
        if any(tenant_id in tenants for tenants in held_by_shard.values()):
            raise OperationError(f"Tenant {tenant_id} is moving between shards. Try again later.")
    deleted = ask_each(lambda: _delete_on_shard(actor, name, tenant_id, reason), get_shards())
    is_deleted = any(deleted.values())
    if tenant is ... and not is_deleted:
        _refuse_if_tenant_has_name(actor, name)
    return is_deleted


def _refuse_if_tenant_has_name(actor: Actor, name: str) -> None:
    """Raise OperationError if some tenant has a schedule with this name."""
    tenants = tenant_scope(actor)

    def is_in_use() -> bool:
        rows = CronSchedule.objects.using(get_settings().database).exclude(tenant_id=0)
        return filter_by_tenants(rows, tenants).filter(name=name, removed_at=None).exists()

    if any(read_all_shards(is_in_use).values()):
        raise OperationError(
            f"Schedule {name!r} belongs to a tenant, so nothing was deleted. Pass that tenant, "
            "or tenant=0 if you mean only a schedule without one."
        )


def _delete_on_shard(actor: Actor, name: str, tenant_id: int, reason: str) -> bool:
    with transaction.atomic(using=get_settings().database):
        rows = CronSchedule.objects.filter(name=name, tenant_id=tenant_id)
        schedule = rows.select_for_update().first()
        if schedule is None:
            return False
        if schedule.owner and schedule.removed_at is None:
            raise OperationError(
                f"Schedule {name!r} is declared in the code of {schedule.owner!r}, so the next "
                "deploy would restore it. Remove it there, or pause it."
            )
        rows.delete()
        _record(actor, "delete schedule", schedule, reason)
    return True


def _require_tenant_access(actor: Actor, tenant_id: int, permission: str) -> None:
    if not may_access_tenant(actor, tenant_id):
        raise PermissionRequired(
            f"{actor_name(actor)} doesn't have access to tenant {tenant_id}.",
            permission=permission,
        )


def _require_tenant_argument_access(
    actor: Actor, definition: JobDefinition, arguments: Mapping[str, Any]
) -> None:
    """Check that the actor can access the tenant in the job's ``tenant_by`` argument."""
    if definition.tenant_by is None:
        return
    try:
        foreign = find_forbidden_tenant(actor, definition, definition.bind((), dict(arguments)))
    except InvalidPayload as error:
        raise InvalidSchedule(str(error)) from error
    if foreign is not None:
        _require_tenant_access(actor, foreign, CHANGE_SCHEDULE)


@contextmanager
def _locked(actor: Actor, schedule_id: int) -> Iterator[CronSchedule]:
    """Yield a schedule, locked in a transaction on its shard."""
    with (
        on_shard(shard_of_row(CronSchedule, schedule_id)),
        transaction.atomic(using=get_settings().database),
    ):
        rows = filter_by_tenants(CronSchedule.objects.all(), tenant_scope(actor))
        row = rows.select_for_update().filter(pk=schedule_id).first()
        if row is None:
            raise ScheduleNotFound(f"Schedule {schedule_id!r} doesn't exist.")
        yield row


def _record(actor: Actor, act: str, schedule: CronSchedule, reason: str, **more: Any) -> None:
    record(actor, act, schedule.name, tenants=[schedule.tenant_id], reason=reason, **more)


def _check_current_tenant(name: str) -> None:
    """Refuse a schedule that is saved without a tenant, if there is a current tenant.

    It could overwrite another customer's schedule with the same name.
    """
    try:
        tenant = default_tenant()
    except Exception:
        # The project's function may work only in a request, and this may be a deploy script.
        return
    if tenant:
        raise InvalidSchedule(
            f"There is a current tenant, but schedule {name!r} names none, so it would replace "
            "the schedule that another tenant saved with this name. Pass the tenant, or tenant=0 "
            "for a schedule that belongs to none."
        )


def _warn_of_passed_start(schedule: Schedule) -> None:
    """Warn if an interval's first run has just passed. An older start only aligns later runs.

    With ``start_at=now()``, that time has passed when the row is saved.
    """
    options = schedule.options
    now = datetime.now(UTC)
    if options.start_at is None:
        return
    timetable = read_timetable(
        stored_expression(options), options.timezone or django_settings.TIME_ZONE
    )
    if isinstance(timetable, IntervalTimetable) and now - ON_TIME < timetable.first <= now:
        warnings.warn(
            f"The start_at of schedule {schedule.name!r} has just passed, so its first run is one "
            "interval later. For a run at the start, pass a start_at that is a minute ahead.",
            RuntimeWarning,
            stacklevel=_STACK_LEVEL,
        )
