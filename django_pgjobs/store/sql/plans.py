"""Cached plans: the most frequent statements also exist as PL/pgSQL functions.

Nothing can be prepared behind a pooler or on a handler's connection, and planning takes up to ten
times as long as running. But a server session keeps the plans of a function's statements.

``migrate`` creates the functions from the SQL files. Each name has a hash of the statement,
so a release can never call another release's version of it.
"""

from __future__ import annotations

import re
from functools import cache
from hashlib import sha256
from typing import Final

from . import statement
from .envelopes import if_changed

PREFIX: Final = "pgjobs_plan_"

_CLAIMED: Final = (
    "id bigint, job_name text, tenant_id bigint, queue_name text, priority smallint, "
    "claim_order bigint, fence_token bigint, attempt integer, max_attempts integer, "
    "claims integer, payload text, payload_version smallint, meta text, losses smallint, "
    "group_key text, refused_by text, waited_ms bigint, created_us bigint, expires_in float8, "
    "has_key boolean"
)

#: The statements that run for every job, or every second, and the columns that each returns.
PLANNED: Final = {
    "claim/claim_jobs": (
        f"{_CLAIMED}, last_tenant bigint, carry bigint, reach float8, mean_weight float8, "
        "sole_tenant bigint, is_truncated boolean, capped bigint[]"
    ),
    "claim/claim_jobs_by_name": _CLAIMED,
    "claim/claim_jobs_of_tenant": (
        f"{_CLAIMED}, served bigint, is_alone boolean, is_capped boolean, is_drained boolean, "
        "next_due interval"
    ),
    "claim/list_next_jobs": (
        "queue text, tenant_id bigint, job_name text, claim_order bigint, priority smallint, "
        "weight float8, room bigint"
    ),
    "claim/poll_queues": "queues text[], unpaused text[], next_due interval",
    "claim/stage_jobs": "staged integer, next_due interval",
    "finish/complete_jobs": "id bigint, status job_status, batch_id bigint",
    "gates/take_permits": (
        "id bigint, gate text, cost integer, has_row boolean, is_admitted boolean, "
        "paid_at timestamptz, uses integer"
    ),
    "gates/unblock_limits": (
        "gate text, queues text[], job_id bigint, opens_in interval, paused_tenant bigint"
    ),
    "maintain/find_maintenance_work": "service text, has_work boolean, mark text",
}

#: Likewise for the steps and enqueues on Django's connections: see store/cached_plans.py. None
#: stands for a statement without a result.
PLANNED_FOR_DJANGO: Final = {
    "children/has_requests": "id bigint",
    "children/record_needs": None,
    "dependencies/add_dependencies": "gate text, missing_id bigint",
    "dependencies/join_batch": "id bigint, problem text, was_idle boolean",
    "dependencies/watch_jobs": "id bigint",
    "enqueue/enqueue_job": "id bigint, created_at timestamptz",
    "enqueue/enqueue_jobs": '"position" bigint, id bigint',
    "keys/find_duplicates": (
        '"position" bigint, id bigint, state text, holds_key boolean, is_latest boolean, '
        "is_superseded boolean, awaits_parents boolean"
    ),
    "keys/lock_debounced": '"position" bigint, id bigint',
    "keys/replace_jobs": "queue_name text, gates text[]",
    "keys/share_keys": None,
    "steps/open_step": "job_id bigint",
    "steps/save_step": "cancel_requested boolean, has_failures boolean, keeps_snapshot boolean",
}

_GENERIC_PLAN: Final = "\nSET plan_cache_mode = force_generic_plan SET enable_bitmapscan = off"

#: Planner settings for the functions that run on Django's connections, which lack those of our
#: own sessions. They apply only until the function returns, and keep a plan that was made for an
#: empty table from scanning a full one.
OWN_SETTINGS: Final = {
    # The commands that precede it in a handler's transaction set the rest.
    "finish/complete_jobs": _GENERIC_PLAN,
    **dict.fromkeys(PLANNED_FOR_DJANGO, f"{_GENERIC_PLAN} SET enable_seqscan = off SET jit = off"),
}


def function_name(name: str) -> str:
    """Return the name of the function whose body is the statement ``name``."""
    digest = sha256((statement(name) + OWN_SETTINGS.get(name, "")).encode()).hexdigest()
    return f"{PREFIX}{name.rpartition('/')[2]}_{digest[:8]}"


def parameter_types(name: str) -> dict[str, str]:
    """Return the type of each parameter of a statement, in the order of their first use."""
    return dict(re.findall(r"%\((\w+)\)s::(\w+(?:\[\])?)", statement(name)))


@cache
def function_calls() -> dict[str, str]:
    """Map the text of each planned statement to a call with the same parameters and result."""
    calls = {statement(name): function_call(name) for name in PLANNED}
    return calls | {if_changed(text): if_changed(call) for text, call in calls.items()}


@cache
def function_call(name: str) -> str:
    """Return a call of the function that caches the plan of the statement ``name``."""
    comment, end, _ = statement(name).partition("*/")
    arguments = ", ".join(f"%({key})s::{kind}" for key, kind in parameter_types(name).items())
    # FOR UPDATE keeps a read/write-splitting proxy from sending this to a standby.
    call = f"SELECT * FROM {function_name(name)}({arguments}) FOR UPDATE"  # noqa: S608
    return f"{comment}{end} {call}"
