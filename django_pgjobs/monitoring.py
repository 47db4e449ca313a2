"""Monitoring: health, diagnosis of a job, error groups, metrics and autoscaling. All read-only."""

from __future__ import annotations

from typing import TYPE_CHECKING

from .observability.diagnosis import Diagnosis, diagnose
from .observability.errors import error_groups
from .observability.scaling import read_wanted_slots
from .store.observe import ErrorGroup

if TYPE_CHECKING:
    from opentelemetry.metrics import MeterProvider
    from prometheus_client import CollectorRegistry

__all__ = [
    "Diagnosis",
    "ErrorGroup",
    "diagnose",
    "error_groups",
    "read_wanted_slots",
    "register_opentelemetry",
    "register_prometheus",
]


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
