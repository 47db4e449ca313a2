"""The same metrics as for Prometheus, for OpenTelemetry. Requires the ``opentelemetry`` extra.

They are read from the database when the SDK exports, so register them in only one process.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from time import monotonic
from typing import Final

from .metrics import METRICS, Histogram, MetricType, Sample, label_names, read_samples

try:
    from opentelemetry.metrics import CallbackOptions, MeterProvider, Observation, get_meter
except ModuleNotFoundError as error:
    raise ModuleNotFoundError(
        "django_pgjobs.monitoring.opentelemetry needs opentelemetry-api, which is not "
        'installed. It is the "opentelemetry" extra: pip install opentelemetry-api',
        name=error.name,
    ) from error

#: The SDK asks for each metric separately, so one reading is cached for this many seconds.
_KEPT_FOR: Final = 2.0

Callback = Callable[[CallbackOptions], Iterable[Observation]]


def register(provider: MeterProvider | None = None) -> None:
    """Create an instrument for each metric. This does not connect to the database.

    OpenTelemetry has no observable histogram, so each histogram becomes three series, as in
    Prometheus: ``…_bucket``, ``…_sum`` and ``…_count``.

    Args:
        provider: the meter provider. Defaults to the global one.
    """
    meter = get_meter("django_pgjobs", meter_provider=provider)
    reading = _Reading()
    for name, metric in METRICS.items():
        if metric.kind is MetricType.COUNTER:
            meter.create_observable_counter(
                name, [reading.callback(name)], description=metric.text
            )
        elif metric.kind is MetricType.GAUGE:
            meter.create_observable_gauge(name, [reading.callback(name)], description=metric.text)
        else:
            # Use gauges, because an exporter would append "_total" to a counter's name.
            for part in ("bucket", "sum", "count"):
                full_name = f"{name}_{part}"
                meter.create_observable_gauge(
                    full_name, [reading.callback(full_name)], description=metric.text
                )


class _Reading:
    """The latest samples from the database, shared by all instruments."""

    def __init__(self) -> None:
        self._observations: dict[str, list[Observation]] = {}
        self._read_at = -_KEPT_FOR

    def callback(self, name: str) -> Callback:
        """Return the callback of an instrument."""

        def observe(_options: CallbackOptions) -> Iterable[Observation]:
            if monotonic() - self._read_at >= _KEPT_FOR:
                self._read()
            return self._observations.get(name, [])

        return observe

    def _read(self) -> None:
        samples = read_samples()
        self._observations = {}
        for sample in samples:
            for name, observation in _to_observations(sample):
                self._observations.setdefault(name, []).append(observation)
        self._read_at = monotonic()


def _to_observations(sample: Sample) -> Iterator[tuple[str, Observation]]:
    name, values, value = sample
    labels = dict(zip(label_names(name), values, strict=True))
    if not isinstance(value, Histogram):
        yield name, Observation(float(value), labels)
        return
    for bound, count in value.buckets:
        yield f"{name}_bucket", Observation(count, labels | {"le": bound})
    yield f"{name}_sum", Observation(value.seconds, labels)
    yield f"{name}_count", Observation(value.buckets[-1][1], labels)
