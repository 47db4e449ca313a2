"""The dashboard's counts of dead jobs and lost attempts, as Prometheus evaluates them."""

from __future__ import annotations

import json
import subprocess

import pytest

from tests.docs.blocks import DOCS
from tests.programs import require_program

COUNTERS = ("pgjobs_dead_jobs_total", "pgjobs_lost_attempts_total")


def read_queries():
    text = (DOCS / "monitoring" / "pgjobs-dashboard.json").read_text(encoding="utf-8")
    text = text.replace("$queue", ".*").replace("$__rate_interval", "5m")
    panels = json.loads(text)["panels"]
    queries = [target["expr"] for panel in panels for target in panel.get("targets", ())]
    return [query for query in queries if any(name in query for name in COUNTERS)]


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
    samples = [{"labels": "{}", "value": expected}]
    checks = [
        {"expr": f"round(sum({query})) or vector(0)", "eval_time": "20m", "exp_samples": samples}
        for query in read_queries()
    ]
    case = {"interval": "1m", "input_series": series, "promql_expr_test": checks}
    file = tmp_path / "cases.yml"
    file.write_text(json.dumps({"tests": [case]}))

    assert len(checks) == 3
    subprocess.run([require_program("promtool"), "test", "rules", file], check=True)
