"""The doctor's live checks: those that need a connection, such as notifications and schema."""

from __future__ import annotations

import secrets
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any, Final

import psycopg
from psycopg import errors, sql

from ...conf import PgJobsSettings, has_concurrency_key, is_set
from ...definitions.pools import count_spare_threads, count_threads, fit_threads
from ...definitions.registry import registry
from ...store.connections.backends import read_pool_sizes
from ...store.connections.sessions import SessionOptions, connect
from ...store.connections.stateless import may_listen
from ...store.maintenance.partitions import list_publications
from ...store.maintenance.restores import list_lagging_sequences
from ...store.maintenance.upkeep import read_clock
from ...store.monitoring.schema import Drift, find_drift
from ...store.monitoring.workers import list_unsynced_schedules
from ...utils.translation import gettext as _
from ..durations import duration
from ..status.site_problems import unsynced_schedules_problem
from .findings import Check, Finding, Step

#: A notification normally arrives within milliseconds.
LONGEST_WAIT: Final = timedelta(seconds=5)

_MAX_CLOCK_SKEW: Final = timedelta(seconds=5)


def check_live(connection: psycopg.Connection[Any], settings: PgJobsSettings) -> list[Check]:
    """Run the checks that need a connection and cannot use a recorded state."""
    return [
        _check_wake_ups(connection, settings),
        _check_clock(connection),
        _check_schema(connection),
        _check_sequences(connection),
        _check_publications(connection, settings),
        _check_pools(settings),
        _check_schedules(connection, settings),
    ]


def _check_wake_ups(connection: psycopg.Connection[Any], settings: PgJobsSettings) -> Check:
    """Listen the way a worker does, and notify the way a producer does."""
    name = _("LISTEN/NOTIFY")
    rule = _("a test notification does not arrive")
    if not settings.listen:
        return Check("listen", name, _("disabled; workers poll"), rule)
    alias = settings.listen_database or settings.database
    options = replace(SessionOptions.from_settings(settings), keeps_state=True, listens=True)
    with connect(alias, "pgjobs doctor", options) as listener:
        if not may_listen(listener) and not settings.listen_database:
            return Check("listen", name, _("behind a pooler; workers poll"), rule)
        arrives = may_listen(listener) and _is_notified(listener, connection)
    finding = Finding(
        _("The notifications that wake idle workers do not arrive."),
        _(
            "Jobs wait up to %(time)s for the next poll. The usual cause is a connection pooler "
            "in transaction mode. Set PGJOBS['LISTEN_DATABASE'] to a direct connection, or set "
            "PGJOBS['LISTEN'] to False."
        )
        % {"time": duration(settings.poll_interval)},
    )
    now = _("working") if arrives else _("not working")
    return Check("listen", name, now, rule, () if arrives else (finding,))


def _is_notified(listener: psycopg.Connection[Any], sender: psycopg.Connection[Any]) -> bool:
    """Send a notification on one connection; return whether it arrives on the other."""
    channel = f"pgjobs_doctor_{secrets.token_hex(8)}"
    listener.execute(sql.SQL("LISTEN {}").format(sql.Identifier(channel)))
    # FOR UPDATE keeps a read/write-splitting proxy from sending this to a standby.
    sender.execute("SELECT pg_notify(%s, '') FOR UPDATE", [channel])
    return bool(list(listener.notifies(timeout=LONGEST_WAIT.total_seconds(), stop_after=1)))


def _check_clock(connection: psycopg.Connection[Any]) -> Check:
    before = datetime.now(UTC)
    server = read_clock(connection).now
    after = datetime.now(UTC)
    # A server time between our two readings counts as no skew.
    skew = max(before - server, server - after, timedelta(0))
    finding = Finding(
        _("This machine's clock differs from the database server's by %(time)s.")
        % {"time": duration(skew)},
        _(
            "Jobs run by the server's clock, so times computed on this machine are off: the start "
            "and expiry times that your code passes when it enqueues, and log timestamps."
        ),
    )
    return Check(
        "clock",
        _("Clock skew"),
        duration(skew),
        _("over 5 s from the database server"),
        (finding,) if skew > _MAX_CLOCK_SKEW else (),
    )


def _check_schema(connection: psycopg.Connection[Any]) -> Check:
    name = _("Schema")
    rule = _("an index, column or parameter differs from the migrations")
    try:
        drifts = find_drift(connection)
    except errors.InsufficientPrivilege:
        reason = _("not checked: this role cannot create schemas")
        return Check("schema", name, reason, rule)
    now = _("differences: %(count)d") % {"count": len(drifts)} if drifts else _("no differences")
    return Check("schema", name, now, rule, tuple(map(_describe_drift, drifts)))


def _describe_drift(drift: Drift) -> Finding:
    """Describe a schema object that is missing, or that differs from the migrations."""
    values = {"kind": drift.wanted.kind, "name": drift.wanted.name}
    text = (
        _("The %(kind)s %(name)s is missing.")
        if drift.found is None
        else _("The %(kind)s %(name)s differs from the migrations.")
    )
    expected = _("Expected: %(wanted)s") % {"wanted": drift.wanted.definition}
    actual = _("Found: %(found)s") % {"found": drift.found} if drift.found else ""
    steps = tuple(_steps_to_restore(drift))
    # If there is SQL that restores the object, that already shows what is expected.
    detail = "" if steps else f"{expected} {actual}".rstrip()
    return Finding(text % values, detail, steps)


def _steps_to_restore(drift: Drift) -> list[Step]:
    """Return the step that restores a schema object, if it can be done without blocking."""
    expected = drift.wanted
    title = _("Restore it")
    text = _("This does not block reads or writes.")
    if expected.kind == "parameter":
        table, parameter = expected.name.split(".")
        command = f"ALTER TABLE {table} SET ({parameter} = {expected.definition});"
        return [Step(title, text, command)]
    # An index on a partitioned table cannot be created concurrently.
    if expected.kind == "index" and " ON ONLY " not in expected.definition:
        create = expected.definition.replace(" INDEX ", " INDEX CONCURRENTLY ", 1)
        drop = f"DROP INDEX CONCURRENTLY {expected.name};\n" if drift.found else ""
        return [Step(title, text, f"{drop}{create};")]
    return []


def _check_sequences(connection: psycopg.Connection[Any]) -> Check:
    lagging = ", ".join(list_lagging_sequences(connection))
    step = Step(
        _("Advance them"),
        _("manage.py migrate and the maintenance process also do this."),
        "SELECT pgjobs_advance_sequences();",
    )
    finding = Finding(
        _("These sequences are behind the existing ids: %(names)s.") % {"names": lagging},
        _("Rows were copied without their sequences, so new jobs could reuse existing ids."),
        (step,),
    )
    return Check(
        "sequences",
        _("Sequences"),
        lagging or _("up to date"),
        _("a sequence is behind the existing ids"),
        (finding,) if lagging else (),
    )


def _check_publications(connection: psycopg.Connection[Any], settings: PgJobsSettings) -> Check:
    names = list_publications(connection)
    findings = [
        Finding(
            _("Publication %(name)s replicates each partition separately.") % {"name": name},
            _(
                "A new partition would break its subscribers, so the maintenance process is not "
                "creating any. Publish the parent tables, or set PGJOBS['MAINTENANCE_DDL']."
            ),
            (
                Step(
                    _("Publish the parent tables"),
                    _("Only before the first subscription. It affects all partitioned tables."),
                    f"ALTER PUBLICATION {name} SET (publish_via_partition_root = true);",
                ),
            ),
        )
        for name in names
    ]
    return Check(
        "publications",
        _("Publications with partitions"),
        ", ".join(names) or "0",
        _("one exists and PGJOBS['MAINTENANCE_DDL'] is not set"),
        tuple(findings) if settings.maintenance_ddl is None else (),
    )


def _check_pools(settings: PgJobsSettings) -> Check:
    """Compare Django's connection pools with a worker that is started without options."""
    sizes = read_pool_sizes()
    is_default = not has_concurrency_key()
    spare = count_spare_threads(settings, sizes.values(), registry, is_default=is_default)
    loop_threads = count_threads(settings, registry, 0)
    fitted = fit_threads(
        min(sizes.values(), default=settings.concurrency + loop_threads),
        settings.concurrency,
        loop_threads,
        is_default=is_default,
        is_loop_default=not is_set("ASYNC_THREADS"),
    )
    threads = sum(fitted) + spare
    findings = [
        Finding(
            _(
                "The connection pool of database %(alias)s has %(size)d connections, but a worker "
                "runs handlers in %(threads)d threads."
            )
            % {"alias": alias, "size": size, "threads": threads},
            _(
                "Jobs will wait for a connection, and fail if that times out. Raise max_size in "
                "OPTIONS['pool'], or lower PGJOBS['CONCURRENCY']."
            ),
        )
        for alias, size in sizes.items()
        if size < threads
    ]
    return Check(
        "pool",
        _("Django's pool size"),
        ", ".join(f"{alias}: {size}" for alias, size in sizes.items()) or _("no pool"),
        _("it is smaller than a worker's number of threads"),
        tuple(findings),
    )


def _check_schedules(connection: psycopg.Connection[Any], settings: PgJobsSettings) -> Check:
    unsynced = list_unsynced_schedules(connection, lost_after=settings.lease_duration)
    return Check(
        "schedules",
        _("Schedules"),
        _("not in sync") if unsynced else _("no lasting difference"),
        _("they differ from the workers' code for longer than a deploy"),
        tuple(
            Finding(problem.text, problem.detail)
            for problem in map(unsynced_schedules_problem, unsynced)
        ),
    )
