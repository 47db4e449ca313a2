"""The Prometheus collector. Requires the ``prometheus`` extra.

It reads the database on each scrape and keeps no counters in memory. Every process returns the
same figures, so scrape only one.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from .metrics import METRICS, Histogram, MetricType, Sample, label_names, read_samples

try:
    from prometheus_client.core import (
        CounterMetricFamily,
        GaugeMetricFamily,
        HistogramMetricFamily,
    )
    from prometheus_client.registry import REGISTRY, Collector, CollectorRegistry
except ModuleNotFoundError as error:
    raise ModuleNotFoundError(
        "django_pgjobs.monitoring.prometheus needs prometheus-client, which is not installed. "
        'It is the "prometheus" extra: pip install prometheus-client',
        name=error.name,
    ) from error

Family = GaugeMetricFamily | CounterMetricFamily | HistogramMetricFamily

_FAMILIES: Final = {
    MetricType.GAUGE: GaugeMetricFamily,
    MetricType.COUNTER: CounterMetricFamily,
    MetricType.HISTOGRAM: HistogramMetricFamily,
}


def register(registry: CollectorRegistry = REGISTRY) -> HealthCollector:
    """Register the collector and return it. This does not connect to the database.

    Args:
        registry: a ``prometheus_client`` registry. Defaults to the global one.

    Raises:
        ValueError: the registry already has these metrics.
    """
    collector = HealthCollector()
    registry.register(collector)
    return collector


class HealthCollector(Collector):
    """Reads the database once per scrape, on its own connection.

    If the database does not respond, ``pgjobs_up`` is 0 and the registry's other collectors keep
    working.
    """

    def describe(self) -> Iterable[Family]:
        """Return the metrics without samples, so that the registry knows their names."""
        return _families(())

    def collect(self) -> Iterable[Family]:
        """Return the current metrics."""
        return _families(read_samples())


def _families(samples: Iterable[Sample]) -> list[Family]:
    families = {
        name: _FAMILIES[metric.kind](name, metric.text, labels=label_names(name))
        for name, metric in METRICS.items()
    }
    for name, labels, value in samples:
        if isinstance(value, Histogram):
            families[name].add_metric(labels, value.buckets, value.seconds)
        else:
            families[name].add_metric(labels, float(value))
    return list(families.values())
