"""``ordinary --case prices``: what each common option costs, to enqueue and to run."""

from __future__ import annotations

from contextlib import ExitStack
from statistics import median
from typing import Final

from ..context import Context
from ..turns import take_turns
from .loads import SMALL_BURST, Cost, Requests, run_burst
from .sites import Site, Template

#: See web.py. These cost more only once they run. The process pool is last, to be idle until then.
_HANDLERS: Final = (
    "one query", "async", "result", "max_attempts=1", "atomic", "progress",
    "one step", "one retry", "enqueues a job", "growing batch", "process pool",
)  # fmt: skip
_OPTIONS: Final = (
    "plain", "idempotency_key", "unique_by", "unique_for", "debounce", "group_by", "one group",
    "concurrency", "rate limit", "limit by key", "breaker", "on_failure", "after", "batch",
)  # fmt: skip
_REQUESTS: Final = ("Model.objects.create()", *_OPTIONS, "add to a batch", "poll a batch")


def price_requests(context: Context, stack: ExitStack, source: Template) -> None:
    """Measure, print and record what a request pays for each option."""
    site = Site(stack, source)
    ways = {name: Requests(site, name) for name in _REQUESTS}
    for name, costs in take_turns(ways, context.pick(5, 1)).items():
        persistent = take_turns({name: Requests(site, name, is_persistent=True)}, 1)
        row = {
            "option": name,
            "statements": median(cost.calls for cost in costs),
            "Python ms": median(cost.python_ms for cost in costs),
            "server ms": median(cost.server_ms for cost in costs),
            "both, persistent": persistent[name][0].cpu_ms,
        }
        context.report.add("ordinary_requests", row)
        print_statements(context, f"to enqueue, {name}", costs[-1])
    title = "ordinary: CPU to enqueue, in a transaction on a new connection"
    context.report.print_table("ordinary_requests", title, list(row))


def price_jobs(context: Context, site: Site) -> None:
    """Measure, print and record what the site's worker pays for each option."""
    size = context.pick(200, SMALL_BURST)
    run_burst(site, "one query", size)
    for option in (*_OPTIONS, *_HANDLERS):
        run_burst(site, option, SMALL_BURST)
        cost = run_burst(site, option, size)
        row = {
            "option": option,
            "statements": cost.calls,
            "Python ms": cost.python_ms,
            "server ms": cost.server_ms,
            "jobs/s": cost.per_second,
        }
        context.report.add("ordinary_jobs", row)
        print_statements(context, f"to run, {option}", cost)
    title = f"ordinary: CPU to run a job, in a burst of {size}"
    context.report.print_table("ordinary_jobs", title, list(row))


def print_statements(context: Context, label: str, cost: Cost) -> None:
    """Print and record the most expensive statements, if ``--top`` asks for them."""
    if context.top and cost.statements:
        table = f"ordinary: {label}"
        context.report.results[table] = cost.statements[: context.top]
        context.report.print_table(table, table, list(cost.statements[0]))
