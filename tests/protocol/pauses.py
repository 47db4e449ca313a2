"""Pauses inside statements and functions: gates that the explorer opens, in the shipped SQL.

A gate is an uncorrelated sub-select in a WHERE: the server evaluates it once, before it
reads the rows behind it. ``after`` makes it read a part of the statement first. Outside of the
explorer the gates are open.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

import psycopg

from django_pgjobs.store.sql import statement

#: An advisory lock on (operation, number of the pause), which the explorer holds until it releases
#: the operation.
FUNCTION = """
CREATE SCHEMA IF NOT EXISTS protocol;
CREATE OR REPLACE FUNCTION protocol.pause(name text) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    operation integer := nullif(current_setting('protocol.operation', true), '')::integer;
    number integer;
BEGIN
    IF operation IS NOT NULL THEN
        number := current_setting('protocol.number')::integer + 1;
        PERFORM set_config('protocol.number', number::text, false);
        PERFORM pg_advisory_lock_shared(operation, number);
        PERFORM pg_advisory_unlock_shared(operation, number);
    END IF;
    RETURN true;
END
$$;
"""


def gate(name: str, after: str | None = None) -> str:
    """Return a condition that waits; after all rows of a part were found, if one is given."""
    source = f" FROM (SELECT count(*) FROM {after}) AS counted" if after else ""
    return f"(SELECT protocol.pause('{name}'){source})"


def before(anchor: str, name: str, after: str | None = None) -> tuple[str, str]:
    """Return the replacement that puts a gate in front of the condition ``anchor``."""
    word, _, condition = anchor.partition(" ")
    return anchor, f"{word} {gate(name, after)} AND {condition}"


def lateral(name: str, after: str | None = None, alias: str = "job") -> tuple[str, str]:
    """Return the replacement that puts a gate in front of a part that ends with ``alias``."""
    return f"    ) AS {alias}\n)", f"    ) AS {alias}\n    WHERE {gate(name, after)}\n)"


# Of both claims: where what was picked is made running.
PICKED = "WHERE job.ctid = ANY (ARRAY(SELECT ctid FROM picked))"

# Before they look for jobs.
START = (
    "tenants_with_jobs(%(queue)s::text",
    f"tenants_with_jobs(CASE WHEN {gate('start')} THEN %(queue)s::text END",
)

PAUSES: dict[str, list[tuple[str, str]]] = {
    "claim/claim_jobs": [
        START,
        before("WHERE quotas.quota > 0", "counted", after="quotas"),
        before(PICKED, "picked", after="picked"),
    ],
    "claim/claim_jobs_of_tenant": [
        START,
        before(PICKED, "picked", after="picked"),
    ],
    "claim/stage_jobs": [
        before("WHERE jobs_active.ctid = ANY", "due", after="due"),
    ],
    "finish/complete_jobs": [before("WHERE jobs_active.id = ANY (ARRAY[given.id])", "start")],
    "finish/end_attempts": [
        lateral("start", alias="verdict"),
        before("AND owned.status NOT IN", "owned", after="owned"),
    ],
    "finish/renew_leases": [
        before("WHERE given.extends", "start"),
        before("WHERE jobs_active.id = ANY (ARRAY[held.id])", "held", after="held"),
    ],
    "maintain/reap_leases": [
        before("WHERE jobs_active.status = 'running'\n        AND jobs_active.epoch", "start"),
        before("AND expired.status IN ('pending'", "expired", after="expired"),
    ],
    "maintain/expire_jobs": [
        before("WHERE jobs_active.expires_at <=", "start"),
        before("WHERE jobs_active.id = ANY", "expired", after="expired"),
    ],
    "schedules/lock_due_schedules": [
        before("WHERE cron_schedules.enabled", "start"),
    ],
    "schedules/list_unfinished_jobs": [
        before("WHERE jobs_active.id = ANY", "start"),
    ],
    "schedules/advance_schedules": [
        before("WHERE cron_schedules.id = moved.id", "start"),
    ],
    "epochs/restamp_pending": [
        lateral("stray", after="stray"),
        before("WHERE jobs_active.id = ANY (ARRAY[held.id])", "held", after="held"),
    ],
    "epochs/restamp_running": [
        lateral("stray", after="stray"),
        before("WHERE jobs_active.id = ANY (ARRAY[held.id])", "held", after="held"),
    ],
    "epochs/raise_epoch_low": [
        before("WHERE NOT EXISTS (\n    SELECT FROM unnest(", "start"),
        (" greatest(", " CASE WHEN protocol.pause('checked') THEN 0 END + greatest("),
    ],
    "epochs/raise_running_epoch_low": [
        before("WHERE NOT EXISTS (\n    SELECT FROM (", "start"),
        (" greatest(", " CASE WHEN protocol.pause('checked') THEN 0 END + greatest("),
    ],
    "epochs/write_floors": [
        before("WHERE jobs_active.epoch = claim_floors.epoch", "start"),
        before("WHERE begun.queue_name <> ''\n        UNION", "begun", after="begun"),
    ],
    "gates/take_permits": [
        before("WHERE rooms.seats IS NOT NULL", "judged", after="judged"),
    ],
    "gates/take_turns": [
        before("WHERE job_places.gate = nexts.gate", "judged", after="nexts"),
    ],
    "gates/block_jobs": [
        before("WHERE jobs_active.id = ANY (ARRAY[held.id])", "held", after="held"),
    ],
    "gates/unblock_limits": [
        before("WHERE jobs_active.id = ANY", "next", after="next"),
    ],
    "gates/unblock_groups": [
        before("WHERE jobs_active.id = ANY (ARRAY[unblocked.id])", "unblocked", after="unblocked"),
    ],
    "dependencies/resolve_dependents": [
        before("WHERE jobs_active.id = ANY (ARRAY[next.id])", "next", after="next"),
    ],
    "dependencies/watch_jobs": [lateral("start")],
    "administer/cancel_jobs": [
        lateral("start"),
        before("AND jobs_active.status = 'running'", "found", after="found"),
    ],
    "administer/redrive_jobs": [
        lateral("start"),
        before("WHERE found.id IN", "found", after="found"),
    ],
}

#: Of the functions in the schema that statements call.
FUNCTION_PAUSES: dict[str, list[tuple[str, str]]] = {
    "room_under_cap": [
        (
            "SELECT count(*) INTO occupied",
            "PERFORM protocol.pause('locked');\n    SELECT count(*) INTO occupied",
        )
    ],
    "tenants_with_jobs": [],
    "pgjobs_next_of_group": [],
}


def replaced(text: str, changes: list[tuple[str, str]]) -> str:
    """Return ``text`` with each change made.

    Raises:
        LookupError: a piece is not there exactly once; the statement has changed.
    """
    for old, new in changes:
        if text.count(old) != 1:
            raise LookupError(f"{text.count(old)} times, not once, in the statement: {old!r}")
        text = text.replace(old, new)
    return text


def mutated(name: str, changes: list[tuple[str, str]]) -> str:
    """Return the statement ``name`` with every occurrence of each piece changed.

    Raises:
        LookupError: a piece is not there; the statement has changed.
    """
    text = statement(name)
    for old, new in changes:
        if old not in text:
            raise LookupError(f"Not in {name}: {old!r}")
        text = text.replace(old, new)
    return text


def paused(name: str, changes: list[tuple[str, str]]) -> str:
    """Return the statement ``name`` changed, with its pauses."""
    return replaced(mutated(name, changes), PAUSES.get(name, []))


@contextmanager
def replaced_functions(
    connection: psycopg.Connection, changes: dict[str, list[tuple[str, str]]]
) -> Iterator[None]:
    """Change functions of the schema, by name, for every connection.

    Raises:
        LookupError: a piece is not there exactly once; the function has changed.
    """
    originals = []
    try:
        for name, pieces in changes.items():
            query = "SELECT pg_get_functiondef(%s::regproc)"
            (text,) = connection.execute(query, [name]).fetchone()
            connection.execute(replaced(text, pieces))
            originals.append(text)
        yield
    finally:
        for text in originals:
            connection.execute(text)


def use_statements(loader: Callable[[str], str]) -> Callable[[str], str]:
    """Let the store execute what ``loader`` returns for a name; return what it used before."""
    from django_pgjobs.store import execute
    from django_pgjobs.store.gates import admission as gates

    before = execute.statement
    execute.statement = gates.statement = loader
    return before
