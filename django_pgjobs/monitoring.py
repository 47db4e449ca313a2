"""Monitoring: health, diagnosis of a job, error groups, metrics and autoscaling. All read-only."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from .observability.diagnosis import Diagnosis, diagnose
from .observability.errors import error_groups
from .observability.health_report import report_health
from .observability.scaling import read_wanted_slots
from .store.monitoring.errors import ErrorGroup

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


def register_prometheus(registry: CollectorRegistry | None = None) -> None:
    """Add the metrics to a Prometheus registry, by default the global one.

    Needs ``prometheus-client``.
    """
    from prometheus_client import REGISTRY  # noqa: PLC0415

    from .observability.metrics import register  # noqa: PLC0415

    register(REGISTRY if registry is None else registry)


def register_opentelemetry(provider: MeterProvider | None = None) -> None:
    """Add the metrics to an OpenTelemetry provider, by default the global one.

    Needs ``opentelemetry-api``.
    """
    from .observability.opentelemetry import register  # noqa: PLC0415

    register(provider)
