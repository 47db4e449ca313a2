"""Query plan check: find statements that read or sort a whole table.

``pgjobs_explain`` runs this on a project's database. Our test suite checks the same plans, but
custom planner settings or a dropped index can still make them bad there.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, Final

import psycopg

from ...store.monitoring.explain import explain, routine_statements
from ...store.monitoring.server import read_table_sizes

Plan = dict[str, Any]

#: Up to this many pages, a sequential scan is the best plan. The row estimate is no use here: it
#: counts the rows that a scan returns, not those that it reads.
SMALL_PAGES: Final = 100

#: A sort is cheap up to this many estimated rows.
SMALL_SORT: Final = 1_000

#: Typical values for the statements' parameters, with batches of 100.
SAMPLE: Final[dict[str, Any]] = {
    "ids": list(range(1, 101)),
    "fence_tokens": list(range(1, 101)),
    "gates": [f"job {number}" for number in range(1, 101)],
    "job_id": 1,
    "batch_id": 1,
    "worker_id": "worker",
    "queue": "default",
    "limit": 100,
    "walked": 50,
    "gates_each": 500,
    "waiting": 100,
    "blocked": 100,
    "count": 100,
    "tenant_id": 0,
    "after_tenant": 0,
    "carry": 0,
    "mean_weight": 10.0,
    "offset": 0.5,
    "default_weight": 10,
    "first_takes_all": False,
    "only_alone": False,
    "slot_use": None,
    "breaker": "bank",
    "lease": timedelta(minutes=5),
    "grace": timedelta(minutes=5),
    "lost_after": timedelta(minutes=10),
    "after_id": 1,
    "until_id": 2**62,
    "status": "dead",
    "interval": timedelta(seconds=10),
    "within": timedelta(days=1),
    "most": 1_000,
    "sampled": 100,
    "late_after": timedelta(minutes=1),
    "retention": timedelta(days=90),
    "schedule_id": 1,
    "epoch": 1,
    "from_epoch": 1,
    "generation": 1,
    "from_generation": 1,
    "floor": 1,
    "table_name": "jobs_completed",
    "tenant_ids": [0] * 100,
    "job_names": ["job"] * 100,
    "idempotency_keys": [f"key {number}" for number in range(100)],
}


@dataclass(frozen=True, slots=True)
class Verdict:
    """The problems in one statement's plan; the list is empty if the plan is good."""

    name: str
    problems: list[str]


def judge_statements(connection: psycopg.Connection[Any], *, queue: str) -> list[Verdict]:
    """Check the plan of each statement, with the current statistics and planner settings."""
    values = SAMPLE | {"queue": queue, "since": datetime.now(UTC) - SAMPLE["within"]}
    large = {
        table.name: table.pages
        for table in read_table_sizes(connection)
        # Default partitions are normally empty, and are scanned only to look for stray rows.
        if table.pages > SMALL_PAGES and not table.name.endswith("_default")
    }
    verdicts = []
    for name in routine_statements():
        problems = _find_plan_problems(explain(connection, name, values), large)
        verdicts.append(Verdict(name, list(dict.fromkeys(problems))))
    return verdicts


def _find_plan_problems(plan: Plan, large: Mapping[str, int]) -> Iterator[str]:
    """Yield the problems in a plan. ``large`` maps each large table to its size in pages."""
    for node in nodes(plan):
        table = node.get("Relation Name", "")
        if node["Node Type"] == "Seq Scan" and table in large:
            yield f"Sequential scan of the whole table {table} ({large[table]:,} pages)."
        if node["Node Type"] in {"Sort", "Incremental Sort"} and node["Plan Rows"] > SMALL_SORT:
            for source in sources(node):
                name = source.get("Relation Name", "")
                if name in large and not _is_bounded(source):
                    yield f"Sort of about {node['Plan Rows']:,} rows from {name}."


def _is_bounded(scan: Plan) -> bool:
    """Return whether a scan reads rows by primary key or only running jobs, which are few.

    Without statistics, the planner wrongly expects many rows for each id. Running jobs are limited
    by the workers' slots, however long the queue is.
    """
    indexes = (node.get("Index Name", "") for node in (scan, *scan.get("Plans", ())))
    return any(index.endswith("_pkey") or index == "jobs_active_running" for index in indexes)


def nodes(plan: Plan) -> Iterator[Plan]:
    """Yield every node of a plan."""
    yield plan
    for child in plan.get("Plans", ()):
        yield from nodes(child)


def sources(plan: Plan) -> Iterator[Plan]:
    """Yield the nodes whose rows reach ``plan`` without a LIMIT or a count in between."""
    for child in plan.get("Plans", ()):
        is_subplan = child["Parent Relationship"] in {"InitPlan", "SubPlan"}
        # An aggregate without GROUP BY returns one row, however many it reads.
        is_one_row = child["Node Type"] == "Aggregate" and child["Strategy"] == "Plain"
        if not is_subplan and not is_one_row and child["Node Type"] != "Limit":
            yield child
            yield from sources(child)
