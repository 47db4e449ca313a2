"""The public functions and types of ``monitoring``."""

from __future__ import annotations

from collections.abc import Collection
from datetime import timedelta
from typing import TYPE_CHECKING, Any

from django.db import connections

from ..adapters.task_objects import Task, TaskResult, is_task_result
from ..operations.job_names import name_of_job
from ..operations.known_names import full_job_name
from ..parsing import Duration, parse_duration, parse_id
from ..parsing.tenants import Tenant, plain_tenant
from ..producer.handles.enqueued import EnqueuedJob
from ..producer.jobs import Job
from ..shards import selected_shards
from ..store.connections.outages import close_if_broken
from ..store.monitoring.errors import ErrorGroup
from . import diagnosis, errors
from .diagnosis import Diagnosis
from .scaling import read_wanted_slots
from .status.health_report import report_health

if TYPE_CHECKING:
    from opentelemetry.metrics import MeterProvider
    from prometheus_client import CollectorRegistry

__all__ = [
    "Diagnosis",
    "ErrorGroup",
    "diagnose",
    "error_groups",
    "health",
    "read_wanted_slots",
    "register_opentelemetry",
    "register_prometheus",
]


def health() -> dict[str, Any]:
    """Return what ``pgjobs_health`` prints: ``is_healthy``, ``problems`` and more details.

    It opens its own connection, so it only sees committed jobs. A database that can't be reached
    is reported as a problem.
    """
    return report_health()


def diagnose(job: int | str | EnqueuedJob | TaskResult, *, shows_errors: bool = True) -> Diagnosis:
    """Explain why a job is not running, or how it finished. ``job`` is an id or a handle.

    It never waits for a lock. Error messages may contain private data, and
    ``shows_errors=False`` leaves them out.
    """
    reference = job.id if isinstance(job, EnqueuedJob) else job
    if isinstance(reference, str) or is_task_result(reference):
        job_id = parse_id(reference)
    else:
        job_id = int(reference)
    _close_broken_connections()
    return diagnosis.diagnose(job_id, shows_errors=shows_errors)


def error_groups(
    within: Duration = timedelta(days=1),
    *,
    job: Job[..., Any] | Task | str | None = None,
    tenants: Collection[Tenant] | None = None,
    limit: int = 50,
) -> list[ErrorGroup]:
    """Return recent errors in groups: those with dead jobs first, then the most frequent.

    Errors are in the same group if they have the same class and passed through the same functions.
    """
    ids = None if tenants is None else [*map(plain_tenant, tenants)]
    _close_broken_connections()
    name = None if job is None else full_job_name(name_of_job(job, TypeError))
    return errors.error_groups(within=parse_duration(within), job=name, tenants=ids, limit=limit)


def register_prometheus(registry: CollectorRegistry | None = None) -> None:
    """Add the metrics to a Prometheus registry, by default the global one.

    Needs ``prometheus-client``.
    """
    from prometheus_client import REGISTRY  # noqa: PLC0415

    from .prometheus import register  # noqa: PLC0415

    register(REGISTRY if registry is None else registry)


def register_opentelemetry(provider: MeterProvider | None = None) -> None:
    """Add the metrics to an OpenTelemetry provider, by default the global one.

    Needs ``opentelemetry-api``.
    """
    from .opentelemetry import register  # noqa: PLC0415

    register(provider)


def _close_broken_connections() -> None:
    for alias in selected_shards():
        close_if_broken(connections[alias])
