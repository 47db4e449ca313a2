"""Log lines for signals: lost leases and jobs, late schedules, maintenance, misplaced settings.

One ``key=value`` line each. Payloads are never logged.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sized
from typing import TYPE_CHECKING, Any, Protocol

from django.db.models.signals import post_save
from django.dispatch import receiver

from .. import signals
from ..conf import get_settings, get_shards
from ..models import Quota, TenantConfig
from ..sentry import capture_loss
from ..shards import shard_of_tenant
from ..states import JobStatus
from ..utils.observers import shield_loggers

if TYPE_CHECKING:
    from ..store.maintenance.upkeep import ReapedAttempt
    from ..store.schedules import LateSchedule

logger = logging.getLogger("django_pgjobs")
worker_logger = logging.getLogger("django_pgjobs.worker")
maintenance_logger = logging.getLogger("django_pgjobs.maintenance")


def _enable_loggers() -> None:
    """Undo ``disable_existing_loggers``, which is on by default, for our loggers.

    They exist before Django configures logging if the settings or wsgi.py import this package.
    The app config imports this module right after that.
    """
    for name, package_logger in list(logging.root.manager.loggerDict.items()):
        if name.partition(".")[0] == logger.name and isinstance(package_logger, logging.Logger):
            package_logger.disabled = False


_enable_loggers()
shield_loggers()


class _Report(Protocol):
    """The parts of a maintenance report that are logged."""

    @property
    def touched(self) -> Sized: ...

    @property
    def notes(self) -> Mapping[str, object] | None: ...


@receiver(signals.lease_lost, dispatch_uid="django_pgjobs.monitoring.logs")
def log_lease_lost(*, job_id: int, fence_token: int, **kwargs: Any) -> None:
    """Log that a worker lost an attempt."""
    worker_logger.warning("lease lost: id=%s fence_token=%s", job_id, fence_token)


@receiver(signals.attempt_lost, dispatch_uid="django_pgjobs.monitoring.logs")
def log_death(*, sender: object, attempt: ReapedAttempt, **kwargs: Any) -> None:
    """Log a job that maintenance has found dead.

    A worker sends this signal without a sender, and logs its dead jobs itself.
    """
    if getattr(attempt, "is_customers_fault", False):
        # A customer's webhook endpoint didn't accept an outbox event. That is only a warning,
        # because an error would alert, through Sentry or Django's mail to the admins.
        message = "job dead: a customer's receiver did not accept it in time. id=%s name=%s"
        extra = {"job_id": attempt.id, "job_name": attempt.job_name}
        maintenance_logger.warning(message, attempt.id, attempt.job_name, extra=extra)
    elif sender is not None and attempt.status == JobStatus.DEAD:
        # Without a worker, the job is an outbox event that has expired.
        cause = "its lease expired" if attempt.worker_id else "it was not delivered in time"
        maintenance_logger.error(
            "job dead: %s. id=%s name=%s attempt=%s queue=%s worker=%s",
            cause,
            attempt.id,
            attempt.job_name,
            attempt.attempt,
            attempt.queue_name,
            attempt.worker_id,
            extra={
                "job_id": attempt.id,
                "job_name": attempt.job_name,
                **capture_loss(attempt.id, attempt.job_name, attempt.queue_name, cause),
            },
        )


@receiver(signals.schedule_late, dispatch_uid="django_pgjobs.monitoring.logs")
def log_schedule_late(*, schedule: LateSchedule, **kwargs: Any) -> None:
    """Log that a schedule has not fired in time."""
    maintenance_logger.warning(
        "schedule late: name=%r tenant=%s due_at=%s late_by=%s problem=%s",
        schedule.name,
        schedule.tenant_id,
        schedule.due_at.isoformat(),
        schedule.late_by,
        schedule.problem or "-",
    )


@receiver(signals.maintenance_ran, dispatch_uid="django_pgjobs.monitoring.logs")
def log_maintenance(*, service: str, report: _Report, **kwargs: Any) -> None:
    """Log the report of a maintenance service."""
    notes = "".join(f" {name}={value}" for name, value in (report.notes or {}).items())
    settings = get_settings()
    notes += f" shard={settings.database}" if settings.shards else ""
    maintenance_logger.info(
        "%s: touched=%s%s", service, len(report.touched), notes, extra={"touched": report.touched}
    )


@receiver(post_save, sender=Quota, dispatch_uid="django_pgjobs.monitoring.logs")
@receiver(post_save, sender=TenantConfig, dispatch_uid="django_pgjobs.monitoring.logs")
def log_misplaced_setting(*, instance: Quota | TenantConfig, using: str, **kwargs: Any) -> None:
    """Warn if a tenant's cap or quota is saved on a shard that never gets its jobs."""
    shard = get_shards().get(using)
    tenant = instance.tenant_id
    # A shard with its own queues gets the jobs of every tenant in those queues, so it is exempt.
    if tenant and shard and not shard.queues and (home := shard_of_tenant(tenant)) != using:
        logger.warning(
            "%s has no effect on this shard; save it inside on_shard(%r): tenant=%s shard=%s",
            type(instance).__name__,
            home,
            tenant,
            using,
        )
