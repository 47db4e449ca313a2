"""``width``: the CPU time and statements of each feature, against a plain enqueue or job."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from contextlib import ExitStack
from functools import partial
from statistics import median
from typing import Final

from ..context import Context
from ..ordinary.loads import Cost, print_statements, run_burst, run_calls
from ..ordinary.sites import Site, Template, build_template, tracking_server
from ..processes import CHECKOUT
from ..revisions import checked_out
from ..turns import ratio_of, take_turns
from ..usage import HAS_PROC

#: The finished jobs of each site. Calls also find as many pending ones.
_JOBS: Final = {"small": 100, "large": 5_000}

#: The cases that choose rows, each with a pattern for their names.
_ROWS: Final = {
    "steps": "step",
    "replace": "replace",
    "debounce": "debounce",
    "after": "after|chain",
    "batch": "batch",
    "run_jobs": "run_jobs",
    "arguments": "arguments",
    "tasks": "django.tasks",
    "mail": "mail",
    "erase": "pgjobs_erase",
    "commands": "pgjobs_",
    "admin": "admin",
    "jobs": "^job",
    "saving": "saves",
}

CASES: Final = (*_JOBS, *_ROWS)

_PAYLOAD: Final = """
jsonb_build_object(
    'order_id', n, 'email', 'customer' || n || '@example.com', 'phone', '(303) 555-' || n,
    'note', 'Please leave the parcel at the back door, and ring twice. Ref. ' || md5(n::text)
)
"""

_ADD_FINISHED: Final = f"""
INSERT INTO jobs_completed (
    id, tenant_id, created_at, scheduled_at, completed_at, status, attempt, max_attempts, claims,
    generation, priority, payload_version, job_name, queue_name, payload
)
SELECT nextval('jobs_id'), mod(n, 20), now(), now(), now(), 'completed', 1, 1, 1, 0, 0, 1,
    'shop.jobs.job' || mod(n, 10), 'backlog', {_PAYLOAD}
FROM generate_series(1, %s::integer) AS n
"""

_ADD_PENDING: Final = f"""
INSERT INTO jobs_active (
    epoch, tenant_id, created_at, scheduled_at, status, job_name, queue_name, payload
)
SELECT last_value, mod(n, 20), now(), now(), 'pending', 'shop.jobs.job' || mod(n, 10), 'backlog',
    {_PAYLOAD}
FROM jobs_epoch, generate_series(1, %s::integer) AS n
"""


def run(context: Context) -> None:
    """Measure, print and record the chosen rows on each chosen site."""
    if not HAS_PROC:
        print("width: left out, there is no /proc")
        return
    with ExitStack() as stack:
        checkouts = {"new": CHECKOUT}
        if context.revision:
            old = checked_out(context.revision, "width/*.py", "ordinary/child.py")
            checkouts["old"] = stack.enter_context(old)
        templates = {}
        for side, checkout in checkouts.items():
            # All of a server's CPU time counts, so each side has its own.
            server = tracking_server(times_planning=bool(context.top), fsync="off")
            settings = "benchmarks.width.settings"
            templates[side] = build_template(stack.enter_context(server), settings, checkout)
        for case in context.cases_of(_JOBS):
            _measure_calls(context, templates, case)
            _measure_jobs(context, templates, case)


def _measure_calls(context: Context, templates: Mapping[str, Template], case: str) -> None:
    with ExitStack() as stack:
        sites = _start_sites(stack, templates, case)
        rows = sites["new"].call("list_calls")
        for site in sites.values():
            site.observer.execute(_ADD_PENDING, [_JOBS[case]])
        table = _Table(context, f"width, {case} site: CPU per call")
        for name in select_rows(context, rows):
            sizes, times, is_test = rows[name]
            if is_test:
                stack.close()
                sites = _start_sites(stack, templates, case)
            size = sizes[[*_JOBS].index(case)]
            times = max(1, times * sizes[0] // size)
            for site in sites.values():
                site.observer.execute("ANALYZE jobs_active")
            table.measure(name, size, sites, partial(run_calls, name=name, size=size, times=times))
        table.print()


def _measure_jobs(context: Context, templates: Mapping[str, Template], case: str) -> None:
    with ExitStack() as stack:
        sites = _start_sites(stack, templates, case)
        rows = sites["new"].call("list_bursts")
        table = _Table(context, f"width, {case} site: CPU per job of a burst")
        if names := select_rows(context, rows):
            for site in sites.values():
                site.start_worker("--maintain")
        for name in names:
            size = rows[name][[*_JOBS].index(case)]
            table.measure(name, size, sites, partial(run_burst, option=name, size=size))
        table.print()


def _start_sites(
    stack: ExitStack, templates: Mapping[str, Template], case: str
) -> dict[str, Site]:
    sites = {side: Site(stack, template) for side, template in templates.items()}
    for site in sites.values():
        add_finished(site, case)
    return sites


def add_finished(site: Site, case: str) -> None:
    """Give a site the history of the small or the large one."""
    site.observer.execute(_ADD_FINISHED, [_JOBS[case]])
    site.observer.execute("ANALYZE jobs_completed")


def select_rows(context: Context, names: Iterable[str]) -> list[str]:
    """Return the chosen rows, if there are any, and the plain row before them."""
    plain, *others = names
    matching = [name for name in (plain, *others) if re.search(_pattern(context), name)]
    return list(dict.fromkeys([plain, *matching])) if matching else []


def _pattern(context: Context) -> str:
    """Return a pattern for the names of the chosen rows, which is empty for all."""
    return "|".join(pattern for case, pattern in _ROWS.items() if case in context.cases)


class _Table:
    """Rows whose cost is a multiple of the first one's."""

    def __init__(self, context: Context, title: str) -> None:
        self._context = context
        self._title = title
        self._plain_ms = 0.0

    def measure(
        self, name: str, size: int, sites: Mapping[str, Site], load: Callable[[Site], Cost]
    ) -> None:
        context = self._context
        ways = {side: partial(load, site) for side, site in sites.items()}
        count = context.pick(15, 3) if _pattern(context) else context.pick(3, 1)
        # The plain row is the unit of all others, and finds the processes cold.
        turns = take_turns(ways, count if self._plain_ms else 15)
        totals = {side: [cost.cpu_ms for cost in costs] for side, costs in turns.items()}
        self._plain_ms = self._plain_ms or median(totals["new"])
        row = {
            "row": name,
            "size": size,
            "statements": median(cost.calls for cost in turns["new"]),
            "Python ms": median(cost.python_ms for cost in turns["new"]),
            "server ms": median(cost.server_ms for cost in turns["new"]),
            "to plain": median(totals["new"]) / self._plain_ms,
        }
        if "old" in turns:
            row["old statements"] = median(cost.calls for cost in turns["old"])
            row |= ratio_of(totals["new"], totals["old"])
        context.report.add(self._title, row)
        print_statements(context, f"{name}, size {size}", turns["new"][-1])

    def print(self) -> None:
        if rows := self._context.report.results.get(self._title):
            self._context.report.print_table(self._title, self._title, list(rows[0]))
