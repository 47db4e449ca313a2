"""``django_pgjobs.monitoring``."""

from __future__ import annotations

import json

import pytest
from django.core.management import call_command
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from prometheus_client import CollectorRegistry

from django_pgjobs import monitoring
from tests import factories


def test_health_reports_what_the_command_prints(tables, capsys):
    factories.dead_job(job_name="payroll.pay")

    health = monitoring.health()
    with pytest.raises(SystemExit):
        call_command("pgjobs_health")

    printed = json.loads(capsys.readouterr().out)
    assert (health["is_healthy"], health.keys()) == (False, printed.keys())
    assert any("payroll.pay" in problem for problem in health["problems"])
    assert json.loads(json.dumps(health))["is_healthy"] is False


def test_metrics_are_added_to_a_prometheus_registry(tables):
    factories.pending_jobs(3)
    registry = CollectorRegistry()

    monitoring.register_prometheus(registry)

    assert registry.get_sample_value("pgjobs_queue_pending_jobs", {"queue": "default"}) == 3


def test_metrics_are_added_to_an_opentelemetry_provider(tables):
    factories.pending_jobs(3)
    reader = InMemoryMetricReader()

    monitoring.register_opentelemetry(MeterProvider([reader], shutdown_on_exit=False))

    assert "pgjobs_queue_pending_jobs" in reader.get_metrics_data().to_json()
