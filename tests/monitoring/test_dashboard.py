"""The queries of the Grafana dashboard, as Prometheus evaluates them."""

from __future__ import annotations

import json
import re
import subprocess
from math import inf

import pytest
from prometheus_client.utils import floatToGoString

from django_pgjobs.monitoring.metrics import METRICS
from tests.docs.blocks import DOCS
from tests.programs import require_program

COUNTERS = ("pgjobs_dead_jobs_total", "pgjobs_lost_attempts_total")


#: What a site exports during 20 minutes. No two metrics have the same values.
SITE = [
    ("pgjobs_up", (), "1x20"),
    ("pgjobs_problems", ("error",), "2x20"),
    ("pgjobs_problems", ("warning",), "3x20"),
    ("pgjobs_workers", (), "4x20"),
    ("pgjobs_maintenance_alive", (), "1x20"),
    ("pgjobs_late_schedules", (), "5x20"),
    ("pgjobs_breaker_held_jobs", ("bank",), "6x20"),
    ("pgjobs_limit_waiting_jobs", ("api",), "7x20"),
    ("pgjobs_vacuum_held_back_transactions", (), "8x20"),
]
#: It exports these for each queue, whose name is the first label.
OF_QUEUE = [
    ("pgjobs_queue_oldest_pending_seconds", (), "9x20"),
    ("pgjobs_queue_target_seconds", (), "10x20"),
    ("pgjobs_queue_pending_jobs", (), "11x20"),
    ("pgjobs_queue_running_jobs", (), "12x20"),
    ("pgjobs_queue_slots", (), "13x20"),
    ("pgjobs_dead_jobs_total", ("pay",), "7x5 8x11 22x2"),
    ("pgjobs_lost_attempts_total", ("pay",), "7x17 23x2"),
    ("pgjobs_job_run_seconds_count", ("pay", "completed"), "0+17x20"),
    ("pgjobs_job_run_seconds_count", ("pay", "failed"), "0+18x20"),
]
#: The histograms of each queue, and the bucket that has all their observations.
HISTOGRAMS = [
    ("pgjobs_claim_seconds_bucket", (), 1),
    ("pgjobs_job_wait_seconds_bucket", ("pay",), 5),
    ("pgjobs_job_run_seconds_bucket", ("pay", "completed"), 10),
]
MAIL = {"queue": "mail"}
#: The labels and value of each line that a panel draws for the queue "mail", query by query.
PANELS = {
    "Errors": [[({}, 2)]],
    "Warnings": [[({}, 3)]],
    "Workers": [[({}, 4)]],
    "Maintenance process": [[({}, 1)]],
    "Late schedules": [[({}, 5)]],
    "Dead jobs, last 24 h": [[({}, 15)]],
    "Queue latency": [[(MAIL, 9)], [(MAIL, 10)]],
    "Pending jobs": [[(MAIL, 11)]],
    "Attempts per minute, by outcome": [
        [({"outcome": "completed"}, 17), ({"outcome": "failed"}, 18)]
    ],
    "Throughput: jobs completed per minute, by queue": [[(MAIL, 17)]],
    "Wait time": [[(MAIL, 3)], [(MAIL, 4.96)]],
    "Run time, p99 of the ten slowest jobs": [[({"job_name": "pay"}, 9.95)]],
    "Dead jobs and lost attempts": [[({"job_name": "pay"}, 14)], [(MAIL, 16)]],
    "Running jobs and worker slots": [[(MAIL, 12)], [(MAIL, 13)]],
    "Claim latency": [[({}, 0.5)], [({}, 0.99)]],
    "Blocked jobs": [[({"breaker": "bank"}, 6)], [({"limit": "api"}, 7)]],
    "Vacuum held back": [[({}, 8)]],
}


def read_panels(queue):
    """Return the queries and legends of each panel, with Grafana's variables filled in."""
    text = (DOCS / "monitoring" / "pgjobs-dashboard.json").read_text(encoding="utf-8")
    text = text.replace("$queue", queue).replace("$__rate_interval", "5m")
    panels = json.loads(text)["panels"]
    return {panel["title"]: panel["targets"] for panel in panels if "targets" in panel}


def format_labels(labels):
    return "{" + ", ".join(f'{name}="{value}"' for name, value in labels.items()) + "}"


def make_series(name, label_values, values, **others):
    """Return a series with the labels that the exporter gives its metric."""
    metric = METRICS[re.sub(r"_(bucket|count)$", "", name)]
    labels = dict(zip(metric.labels, label_values, strict=True))
    return {"series": name + format_labels({"job": "shop", **labels, **others}), "values": values}


def site_series():
    yield from (make_series(*one) for one in SITE)
    for queue in ("mail", "reports"):
        for name, labels, values in OF_QUEUE:
            yield make_series(name, (queue, *labels), values)
        for name, labels, bucket in HISTOGRAMS:
            for bound in (1.0, 5.0, 10.0, inf):
                values = "0+100x20" if bound >= bucket else "0x20"
                yield make_series(name, (queue, *labels), values, le=floatToGoString(bound))


def check_with_promtool(folder, series, expected):
    """Assert the labels and values that each query has after 20 minutes."""
    checks = [
        {
            "expr": query,
            "eval_time": "20m",
            "exp_samples": [{"labels": format_labels(one), "value": value} for one, value in rows],
        }
        for query, rows in expected
    ]
    case = {"interval": "1m", "input_series": series, "promql_expr_test": checks}
    file = folder / "cases.yml"
    file.write_text(json.dumps({"tests": [case]}))
    subprocess.run([require_program("promtool"), "test", "rules", file], check=True)


@pytest.mark.slow
def test_every_query_shows_what_its_panel_says(tmp_path):
    panels = read_panels("mail")
    assert panels.keys() == PANELS.keys()

    expected = []
    for title, targets in panels.items():
        for target, rows in zip(targets, PANELS[title], strict=True):
            in_legend = set(re.findall(r"{{(\w+)}}", target.get("legendFormat", "")))
            assert all(labels.keys() == in_legend for labels, _ in rows), title
            # promtool compares floats exactly.
            hundredths = [(labels, round(100 * value)) for labels, value in rows]
            expected.append((f"round(100 * ({target['expr']}))", hundredths))

    check_with_promtool(tmp_path, list(site_series()), expected)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("up", "instances", "expected"),
    [
        pytest.param("1x20", ["_x18 5x2"], 5, id="first deaths"),
        pytest.param("1x20", ["7x17 9x2"], 2, id="later deaths"),
        pytest.param("_x18 1x2", ["_x18 7x2"], 0, id="deaths before the first scrape"),
        pytest.param("1x4 0x12 1x2", ["7x4 _x13 7x2"], 0, id="an outage"),
        pytest.param("1x4 0x12 1x2", ["7x4 _x13 9x2"], 2, id="deaths in an outage"),
        pytest.param("1x20", ["7x17 stale", "_x18 7x2"], 0, id="a new instance"),
        pytest.param("1x20", ["7x17 9x2", "7x17 9x2"], 2, id="two instances"),
        pytest.param("1x20", ["7x4 stale", "_x5 3x12 4x2"], 1, id="a restored database"),
    ],
)
def test_each_death_counts_once(tmp_path, up, instances, expected):
    series = [{"series": 'pgjobs_up{job="shop"}', "values": up}]
    for instance, values in enumerate(instances):
        labels = f'{{job="shop", queue="default", job_name="pay", instance="{instance}"}}'
        series += [{"series": name + labels, "values": values} for name in COUNTERS]
    queries = [target["expr"] for targets in read_panels(".*").values() for target in targets]
    counting = [query for query in queries if any(name in query for name in COUNTERS)]

    assert len(counting) == 3
    totals = [(f"round(sum({query})) or vector(0)", [({}, expected)]) for query in counting]
    check_with_promtool(tmp_path, series, totals)
