"""``django_pgjobs.monitoring``."""

from __future__ import annotations

import json
from datetime import timedelta

import pytest
from django.core.management import call_command
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from prometheus_client import CollectorRegistry

from django_pgjobs import get_job, monitoring
from tests import factories

pytestmark = pytest.mark.quick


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


@pytest.mark.parametrize("spell", [int, str, get_job])
def test_a_job_is_diagnosed_by_its_id_or_handle(db, spell):
    factories.PausedQueueFactory(queue_name="email")
    job = factories.pending_job(queue_name="email")

    assert any("email" in reason for reason in monitoring.diagnose(spell(job.id)).reasons)


def test_errors_are_grouped_for_one_declared_job(db, declare):
    @declare(name="payroll.pay")
    def pay(): ...

    for job_id, name in enumerate(("payroll.pay", "payroll.report"), 1):
        factories.JobAttemptFactory(
            job_id=job_id,
            job_name=name,
            error_class="KeyError",
            fingerprint="3f9c0b7d1e2a4c58",
        )

    assert [group.count for group in monitoring.error_groups(timedelta(days=1), job=pay)] == [1]


def test_an_unreadable_table_is_a_problem_with_details(connection):
    connection.execute("ALTER TABLE queue_config RENAME TO renamed")
    try:
        report = monitoring.health()
    finally:
        connection.execute("ALTER TABLE renamed RENAME TO queue_config")

    assert [one["kind"] for one in report["problem_details"]] == ["unavailable"]
