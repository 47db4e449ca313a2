"""Prometheus metrics."""

from __future__ import annotations

import os
import re
import socket
import subprocess
import sys
from datetime import timedelta
from math import inf
from pathlib import Path

import pytest
from django.db import connections
from django.test import RequestFactory
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.parser import text_string_to_metric_families

from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import registry as definitions
from django_pgjobs.monitoring.metrics import METRICS, MetricType
from django_pgjobs.monitoring.opentelemetry import register as register_opentelemetry
from django_pgjobs.monitoring.prometheus import register
from django_pgjobs.operations import actions
from django_pgjobs.store.monitoring.statistics import Statistic, add_statistics
from tests import factories
from tests.docs.blocks import DOCS, blocks_of
from tests.monitoring.backlogs import add_leader, add_worker
from tests.programs import require_program

pytestmark = pytest.mark.quick

PAGE = DOCS / "operate" / "monitoring.md"

PROBLEMS = ("pgjobs_problems", ("severity", "error"))


def parse(text):
    """Return the value of each sample by its name and labels."""
    return {
        (sample.name, *sample.labels.items()): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


def scrape():
    registry = CollectorRegistry()
    register(registry)
    return parse(generate_latest(registry).decode())


def of_queue(metric, queue="default"):
    return (f"pgjobs_queue_{metric}", ("queue", queue))


def breaker_states(samples, name="bank"):
    states = ("closed", "open", "half_open")
    keys = {
        state: ("pgjobs_breaker_state", ("breaker", name), ("state", state)) for state in states
    }
    return {state: samples[key] for state, key in keys.items()}


@pytest.fixture
def nowhere(monkeypatch):
    """Make new connections fail, on a port that this test holds but does not listen on."""
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        host, port = closed.getsockname()
        monkeypatch.setitem(connections["default"].settings_dict, "HOST", host)
        monkeypatch.setitem(connections["default"].settings_dict, "PORT", str(port))
        yield


@pytest.fixture
def bank(connection):
    """Declare a breaker in this process."""

    def pay():
        pass

    name = "tests.metrics.pay"
    definitions.add(JobDefinition(name=name, function=pay, breaker="bank"))
    yield name
    del definitions._definitions[name]


def test_an_idle_deployment(connection):
    samples = scrape()

    assert samples == {
        ("pgjobs_up",): 1,
        PROBLEMS: 0,
        ("pgjobs_problems", ("severity", "warning")): 1,
        ("pgjobs_problem", ("kind", "maintenance"), ("name", ""), ("severity", "warning")): 1,
        ("pgjobs_workers",): 0,
        ("pgjobs_maintenance_alive",): 0,
        ("pgjobs_expired_leases",): 0,
        ("pgjobs_overdue_jobs",): 0,
        ("pgjobs_late_schedules",): 0,
        ("pgjobs_default_partition_rows",): 0,
        ("pgjobs_vacuum_held_back_transactions",): samples[
            ("pgjobs_vacuum_held_back_transactions",)
        ],
    }


def test_a_busy_deployment(connection):
    add_worker(connection)
    add_leader(connection)
    factories.pending_jobs(2, scheduled_at=factories.server_now() - timedelta(minutes=2))
    factories.running_job()

    samples = scrape()

    assert samples[PROBLEMS] == 0
    assert samples["pgjobs_workers",] == 1
    assert samples["pgjobs_maintenance_alive",] == 1
    assert samples[of_queue("pending_jobs")] == 2
    assert samples[of_queue("running_jobs")] == 1
    assert samples[of_queue("paused")] == 0
    assert samples[of_queue("target_seconds")] == 300
    assert samples[of_queue("tenants")] == 0
    assert samples[of_queue("workers")] == samples[of_queue("slots")] == 1
    assert 120 <= samples[of_queue("oldest_pending_seconds")] < 240


def test_overdue_maintenance_work_is_counted(connection):
    factories.scheduled_job(due_in=timedelta(seconds=-20))
    factories.completed_job()
    factories.CronScheduleFactory(problem="No such zone.")
    factories.running_job(lease_expires=factories.server_now() - timedelta(seconds=1))

    samples = scrape()

    assert samples["pgjobs_overdue_jobs",] == 1
    assert samples["pgjobs_default_partition_rows",] == 1
    assert samples["pgjobs_late_schedules",] == 1
    assert samples["pgjobs_expired_leases",] == 1


def test_waiting_jobs_are_counted_by_status(connection):
    factories.scheduled_job(queue_name="email")
    factories.failed_job(queue_name="email")
    factories.ActiveJobFactory(status="blocked", held_by="limit stripe")

    samples = scrape()

    found = {key[1:]: jobs for key, jobs in samples.items() if "waiting_jobs" in key[0]}
    assert found == {
        (("queue", "email"), ("status", "scheduled")): 1,
        (("queue", "email"), ("status", "failed")): 1,
        (("queue", "default"), ("status", "blocked")): 1,
    }


def test_worker_statistics_become_histograms_and_counters(connection):
    add_statistics(
        connection,
        [
            Statistic("wait", "default", "shop.pay", bound, count, 1_500_000)
            # The second is not a bucket bound in this release.
            for bound, count in ((0.01, 3), (0.02, 2), (inf, 1))
        ],
    )
    add_statistics(connection, [Statistic("dead", "default", "shop.pay", 0, 7, 0)])

    samples = scrape()

    def value(name, **labels):
        labels |= {"queue": "default", "job_name": "shop.pay"}
        return samples[name, *sorted(labels.items())]

    assert value("pgjobs_dead_jobs_total") == 7
    assert value("pgjobs_job_wait_seconds_sum") == 4.5
    assert value("pgjobs_job_wait_seconds_count") == 6
    bounds = ("0.005", "0.01", "0.05", "3600.0", "+Inf")
    up_to = {bound: value("pgjobs_job_wait_seconds_bucket", le=bound) for bound in bounds}
    assert up_to == {"0.005": 0, "0.01": 3, "0.05": 5, "3600.0": 5, "+Inf": 6}


def test_opentelemetry_has_the_same_figures(connection):
    factories.pending_jobs(2)
    add_statistics(
        connection,
        [
            Statistic("completed", "default", "shop.pay", 0.01, 3, 1_500_000),
            Statistic("dead", "default", "shop.pay", 0, 7, 0),
        ],
    )
    reader = InMemoryMetricReader()
    register_opentelemetry(MeterProvider([reader]))

    exported = {
        (metric.name, *sorted(point.attributes.items())): point.value
        for metric in reader.get_metrics_data().resource_metrics[0].scope_metrics[0].metrics
        for point in metric.data.data_points
    }

    scraped = {(name, *sorted(labels)): value for (name, *labels), value in scrape().items()}
    changing = {"pgjobs_queue_oldest_pending_seconds", "pgjobs_vacuum_held_back_transactions"}
    assert exported.keys() == scraped.keys()
    assert {key: value for key, value in exported.items() if key[0] not in changing} == {
        key: value for key, value in scraped.items() if key[0] not in changing
    }


def test_opentelemetry_reports_an_unreachable_database(nowhere):
    reader = InMemoryMetricReader()
    register_opentelemetry(MeterProvider([reader]))

    (metric,) = reader.get_metrics_data().resource_metrics[0].scope_metrics[0].metrics

    assert (metric.name, metric.data.data_points[0].value) == ("pgjobs_up", 0)


def test_a_paused_queue(connection):
    factories.PausedQueueFactory(queue_name="email")

    samples = scrape()

    assert samples[of_queue("paused", "email")] == 1
    assert samples[of_queue("pending_jobs", "email")] == 0
    assert samples[of_queue("oldest_pending_seconds", "email")] == 0


def test_a_breaker_that_was_opened_by_hand(connection, bank):
    actions.open_breaker(None, "bank", reason='They said "tomorrow".')
    for _ in range(2):
        factories.ActiveJobFactory(job_name=bank, status="blocked", held_by="breaker bank")

    samples = scrape()

    assert breaker_states(samples) == {"closed": 0, "open": 1, "half_open": 0}
    reason = 'Opened by the system: They said "tomorrow".'
    assert samples["pgjobs_breaker_info", ("breaker", "bank"), ("reason", reason)] == 1
    assert samples["pgjobs_breaker_held_jobs", ("breaker", "bank")] == 2


@pytest.mark.parametrize("state", ["closed", "half_open"])
def test_the_other_states_of_a_breaker(connection, state):
    factories.BreakerFactory(state=state, reason="So it is.")

    samples = scrape()

    states = breaker_states(samples)
    assert [name for name, value in states.items() if value] == [state]
    assert samples["pgjobs_breaker_info", ("breaker", "bank"), ("reason", "So it is.")] == 1
    assert samples["pgjobs_breaker_held_jobs", ("breaker", "bank")] == 0


def test_an_unreachable_database(nowhere, caplog):
    assert scrape() == {("pgjobs_up",): 0}

    assert "database=default" in caplog.text


def test_registering_does_not_query_the_database(nowhere, caplog):
    # The global registry describes what is registered with it.
    registry = CollectorRegistry(auto_describe=True)

    collector = register(registry)

    assert caplog.text == ""
    with pytest.raises(ValueError, match="pgjobs_up"):
        register(registry)
    registry.unregister(collector)


def test_a_scrape_leaves_no_connection(connection):
    scrape()

    query = (
        "SELECT count(*) FROM pg_stat_activity "
        "WHERE datname = current_database() AND application_name = 'pgjobs metrics'"
    )
    deadline = factories.server_now() + timedelta(seconds=10)
    while connection.execute(query).fetchone() != (0,):
        assert factories.server_now() < deadline


def test_the_view_of_the_documentation(connection):
    (code,) = [block.code for block in blocks_of(PAGE) if "generate_latest" in block.code]
    names = {}
    exec(code, names)  # noqa: S102 - our own page

    response = names["metrics_view"](RequestFactory().get("/metrics"))

    assert response["Content-Type"].startswith("text/plain")
    assert parse(response.content.decode())["pgjobs_up",] == 1


def test_the_documentation_names_each_metric_with_its_labels():
    lines = (DOCS / "reference" / "metrics.md").read_text(encoding="utf-8").splitlines()
    rows = [line.split(" | ") for line in lines if line.startswith("| `pgjobs_")]

    described = {row[0].strip("| `"): re.findall(r"`(\w+)`", row[1]) for row in rows}

    assert described == {name: list(metric.labels) for name, metric in METRICS.items()}


@pytest.mark.parametrize("file", ["pgjobs-alerts.yml", "pgjobs-dashboard.json"])
def test_alerts_and_dashboard_ask_for_metrics_and_labels_that_exist(file):
    text = (DOCS / "monitoring" / file).read_text(encoding="utf-8")
    series = {
        f"{name}{part}"
        for name, metric in METRICS.items()
        for part in (("_bucket", "_count") if metric.kind is MetricType.HISTOGRAM else ("",))
    }
    labels = {label for metric in METRICS.values() for label in metric.labels}
    given = {"le", "instance", "job", "shard"}

    assert set(re.findall(r"\bpgjobs_\w+", text)) <= series | {"pgjobs_health"}
    groups = re.findall(r"\b(?:by|on|group_left) \(([\w, ]+)\)", text)
    used = {label for group in groups for label in group.split(", ")}
    assert used | set(re.findall(r"\$labels\.(\w+)", text)) <= labels | given
    assert set(re.findall(r"{{(\w+)}}", text)) <= labels


@pytest.mark.slow
def test_the_alerts_fire_when_they_should():
    # It comes with Debian's package prometheus.
    promtool = require_program("promtool")
    rules = DOCS / "monitoring" / "pgjobs-alerts.yml"
    cases = Path(__file__).with_name("alert_cases.yml")

    subprocess.run([promtool, "check", "rules", rules], check=True)
    subprocess.run([promtool, "test", "rules", cases], check=True)


@pytest.mark.slow
def test_the_import_error_names_the_missing_extra():
    code = (
        "import sys; sys.modules['prometheus_client'] = None; import django; django.setup(); "
        "import django_pgjobs.monitoring.prometheus"
    )

    ended = subprocess.run(
        [sys.executable, "-c", code],
        env=os.environ | {"DJANGO_SETTINGS_MODULE": "tests.settings"},
        capture_output=True,
        text=True,
        check=False,
    )

    assert ended.returncode == 1
    assert "pip install prometheus-client" in ended.stderr.splitlines()[-1]


def test_a_tenant_has_its_depth_rate_and_times(connection):
    factories.pending_jobs(2, tenant_id=7)
    factories.pending_job()
    now = factories.server_now()
    for ago in (timedelta(hours=2), timedelta(0)):
        began = now - ago - timedelta(seconds=20)
        factories.completed_job(tenant_id=7, started_at=began, completed_at=now - ago)

    samples = scrape()

    found = {key[0]: value for key, value in samples.items() if ("tenant", "7") in key}
    assert found.pop("pgjobs_tenant_oldest_pending_seconds") >= 0
    assert found == {
        "pgjobs_tenant_pending_jobs": 2,
        "pgjobs_tenant_running_jobs": 0,
        "pgjobs_tenant_jobs_per_second": pytest.approx(1 / 60),
        "pgjobs_tenant_median_wait_seconds": 100,
        "pgjobs_tenant_median_run_seconds": 20,
    }
    assert not [key for key in samples if ("tenant", "0") in key]
