"""The operator actions on queues, job names, limits, breakers, schedules, workers and errors."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from types import EllipsisType
from typing import TYPE_CHECKING, Any

from ...adapters.task_objects import Task
from ...definitions.gates.limits import Limit
from ...exceptions import OperationError
from ...models import CronSchedule
from ...utils.parsing import Duration
from ...utils.parsing.tenants import Tenant
from .. import actions
from ..access.actors import Actor
from ..actions import (
    breakers,
    limit_keys,
    limits,
    mutes,
    queues,
    schedules,
    workers,
)
from ..inputs import (
    read_id,
    read_pause_end,
)

if TYPE_CHECKING:
    from ...producer.jobs import Job
    from ...store.execute import JobId


def pause(
    queue: str, *, until: datetime | str | None = None, reason: str = "", user: Actor = None
) -> bool:
    """Stop starting a queue's jobs; running ones continue. The queue doesn't have to exist yet.

    Returns False if it was already paused. Nothing changes then, including ``until``.
    """
    return actions.pause(user, queue, reason=reason, until=read_pause_end(until))


def resume(queue: str, *, reason: str = "", user: Actor = None) -> bool:
    """Resume a queue. Return False if it wasn't paused."""
    return actions.resume(user, queue, reason=reason)


def pause_job(
    job: Job[..., Any] | Task | str,
    *,
    until: datetime | str | None = None,
    reason: str = "",
    user: Actor = None,
) -> bool:
    """Stop starting the jobs with one name, in all queues. Return False if it was paused."""
    return actions.pause_job(user, job, reason=reason, until=read_pause_end(until))


def resume_job(job: Job[..., Any] | Task | str, *, reason: str = "", user: Actor = None) -> bool:
    """Resume the jobs with one name. Return False if it wasn't paused."""
    return actions.resume_job(user, job, reason=reason)


def set_target(
    queue: str, target: Duration | None, *, reason: str = "", user: Actor = None
) -> None:
    """Set how long a queue's jobs may wait before that is a problem. None means five minutes."""
    queues.set_target(user, queue, target, reason=reason)


def change_limit(
    limit: Limit | str,
    *,
    concurrency: int | EllipsisType | None = ...,
    per_period: int | EllipsisType | None = ...,
    tenant: Tenant | EllipsisType = ...,
    key: object = ...,
    resume: bool = False,
    reason: str = "",
    user: Actor = None,
) -> None:
    """Override a limit's concurrency, its rate, or both.

    ``per_period`` counts jobs per declared period, or per minute if the limit declares no rate.
    0 lets no job start, and None removes the override. An override survives deploys.
    ``resume`` ends the wait after a job has raised ``LimitExhausted``.

    The change applies to all jobs, unless you pass ``tenant`` for a limit with ``per_tenant``, or
    ``key`` for one with ``by``. A key is that argument's value, or a tuple if there are several.
    The narrowest override applies, but a 0 in a wider one still pauses the jobs.
    """
    overrides = {"concurrency": concurrency, "per_period": per_period}
    numbers = {option: number for option, number in overrides.items() if number is not ...}
    if not (numbers or resume):
        raise OperationError("Pass concurrency, per_period or both, or resume=True.")
    name = limit.name if isinstance(limit, Limit) else limit
    if tenant is ... and key is ...:
        limits.override_limit(user, name, reason, resume=resume, **numbers)
    else:
        stored_key = limit_keys.stored_key(limit, tenant=tenant, key=key)
        limit_keys.override_key(user, name, stored_key, reason, resume=resume, **numbers)


def open_breaker(name: str, *, reason: str = "", user: Actor = None) -> None:
    """Open a circuit breaker. Its jobs stay blocked until you close or probe it."""
    actions.open_breaker(user, name, reason=reason)


def close_breaker(name: str, *, reason: str = "", user: Actor = None) -> None:
    """Close a circuit breaker, so that its jobs run again."""
    actions.close_breaker(user, name, reason=reason)


def probe_breaker(name: str, *, reason: str = "", user: Actor = None) -> None:
    """Let a few jobs through an open circuit breaker now. It closes if they succeed."""
    breakers.probe_breaker(user, name, reason=reason)


def put_schedule(
    job: Job[..., Any] | Task | str,
    *,
    name: str,
    arguments: Mapping[str, Any] | None = None,
    reason: str = "",
    user: Actor = None,
    **options: Any,
) -> CronSchedule:
    """Create or update a schedule that isn't declared in code, such as one per tenant.

    ``options`` are the fields of ``ScheduleOptions``. Invalid ones raise ``InvalidSchedule``.
    """
    return schedules.put_schedule(
        user, job, name=name, arguments=arguments, reason=reason, **options
    )


def delete_schedule(
    name: str, *, tenant: Tenant | EllipsisType = ..., reason: str = "", user: Actor = None
) -> bool:
    """Delete a schedule that isn't declared in code. Return False if it doesn't exist.

    A tenant's schedule needs ``tenant``, even if its job has ``tenant_by``. Without it, a name
    that only tenants have raises ``OperationError``. Jobs that were already enqueued still run.
    """
    return schedules.delete_schedule(user, name, tenant=tenant, reason=reason)


def run_schedule(schedule_id: int, *, reason: str = "", user: Actor = None) -> JobId:
    """Enqueue a schedule's job now, and return the job's id."""
    return schedules.run_schedule(user, read_id(schedule_id), reason=reason)


def pause_schedule(schedule_id: int, *, reason: str = "", user: Actor = None) -> bool:
    """Pause a schedule. Return False if it was already paused."""
    return schedules.pause_schedule(user, read_id(schedule_id), reason=reason)


def resume_schedule(schedule_id: int, *, reason: str = "", user: Actor = None) -> bool:
    """Resume a schedule without catching up. Return False if it wasn't paused."""
    return schedules.resume_schedule(user, read_id(schedule_id), reason=reason)


def drain_worker(worker_id: str, *, reason: str = "", user: Actor = None) -> bool:
    """Have a worker finish its jobs and claim no more. Return False if it was already draining."""
    return workers.drain_worker(user, worker_id, reason=reason)


def resume_worker(worker_id: str, *, reason: str = "", user: Actor = None) -> bool:
    """Let a drained worker claim jobs again. Return False if it wasn't draining."""
    return workers.resume_worker(user, worker_id, reason=reason)


def recover_jobs(worker_id: str, *, reason: str = "", user: Actor = None) -> list[JobId]:
    """Expire an unresponsive worker's leases now, so its jobs are retried; return their ids."""
    return workers.run_jobs_of(user, worker_id, reason=reason)


def mute_error(fingerprint: str, *, reason: str = "", user: Actor = None) -> None:
    """Stop reporting an error group as a problem, until a new release or a tenfold increase."""
    mutes.mute(user, fingerprint, reason=reason)


def unmute_error(fingerprint: str, *, reason: str = "", user: Actor = None) -> None:
    """Report a muted error group as a problem again."""
    mutes.unmute(user, fingerprint, reason=reason)
