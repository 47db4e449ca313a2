"""Prometheus metrics: a collector of the state of a site. Needs the extra ``prometheus``.

It reads the database when it is scraped, and counts nothing itself: every process of a site
returns the same figures, so only one needs to be scraped.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from .samples import METRICS, Histogram, Kind, Sample, labels_of, read_samples

try:
    from prometheus_client.core import (
        CounterMetricFamily,
        GaugeMetricFamily,
        HistogramMetricFamily,
    )
    from prometheus_client.registry import REGISTRY, Collector, CollectorRegistry
except ModuleNotFoundError as error:
    raise ModuleNotFoundError(
        "django_pgjobs.observability.metrics needs prometheus-client, which is not installed. "
        'Install the extra: python -m pip install "django-pgjobs[prometheus]"',
        name=error.name,
    ) from error

Family = GaugeMetricFamily | CounterMetricFamily | HistogramMetricFamily

_FAMILIES: Final = {
    Kind.GAUGE: GaugeMetricFamily,
    Kind.COUNTER: CounterMetricFamily,
    Kind.HISTOGRAM: HistogramMetricFamily,
}


def register(registry: CollectorRegistry = REGISTRY) -> HealthCollector:
    """Register a collector of the site's state. Does not connect to the database yet.

    Args:
        registry: of ``prometheus_client``; its global one unless given.

    Returns:
        The collector, for ``registry.unregister``.

    Raises:
        ValueError: the registry has these metrics already.
    """
    collector = HealthCollector()
    registry.register(collector)
    return collector


class HealthCollector(Collector):
    """Reads the database once for each scrape, over a connection of its own.

    If the database does not answer, ``pgjobs_up`` is 0, and the other collectors of the registry
    still work.
    """

    def describe(self) -> Iterable[Family]:
        """Return the metrics without samples, for the registry to know their names."""
        return _families(())

    def collect(self) -> Iterable[Family]:
        """Return the metrics as of now."""
        return _families(read_samples())


def _families(samples: Iterable[Sample]) -> list[Family]:
    families = {
        name: _FAMILIES[metric.kind](name, metric.text, labels=labels_of(name))
        for name, metric in METRICS.items()
    }
    for name, labels, value in samples:
        if isinstance(value, Histogram):
            families[name].add_metric(labels, value.buckets, value.seconds)
        else:
            families[name].add_metric(labels, float(value))
    return list(families.values())
