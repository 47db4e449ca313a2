"""Checks by trial, for the doctor: whether wake-ups arrive, clocks agree, the schema is right."""

from __future__ import annotations

import secrets
from datetime import UTC, datetime, timedelta
from typing import Any, Final

import psycopg
from django.utils.translation import gettext as _
from psycopg import errors, sql

from ..conf import PgJobsSettings
from ..store.connections.sessions import Session, SessionOptions
from ..store.maintenance.partitions import list_publications
from ..store.maintenance.sequences import list_lagging_sequences
from ..store.maintenance.upkeep import read_clock
from ..store.monitoring.schema import Drift, find_drift
from .durations import duration
from .findings import Check, Finding, Step

#: A notification takes milliseconds.
LONGEST_WAIT: Final = timedelta(seconds=5)

_MOST_SKEW: Final = timedelta(seconds=5)


def check_live(connection: psycopg.Connection[Any], settings: PgJobsSettings) -> list[Check]:
    """Return what can only be found by a trial.

    Args:
        connection: to the tables.
        settings: of the project.
    """
    return [
        _check_wake_ups(connection, settings),
        _check_clock(connection),
        _check_schema(connection),
        _check_sequences(connection),
        _check_publications(connection, settings),
    ]


def _check_wake_ups(connection: psycopg.Connection[Any], settings: PgJobsSettings) -> Check:
    """Listen as workers do, and notify as producers do."""
    name, rule = _("Wake-ups"), _("a NOTIFY does not arrive")
    if not settings.listen:
        return Check("listen", name, _("not used: workers poll"), rule)
    alias = settings.listen_database or settings.database
    session = Session(alias, "pgjobs doctor", SessionOptions.from_settings(settings))
    channel = f"pgjobs_doctor_{secrets.token_hex(8)}"
    try:
        session.connection.execute(sql.SQL("LISTEN {}").format(sql.Identifier(channel)))
        connection.execute("SELECT pg_notify(%s, '')", [channel])
        timeout = LONGEST_WAIT.total_seconds()
        arrives = bool(list(session.connection.notifies(timeout=timeout, stop_after=1)))
    finally:
        session.close()
    finding = Finding(
        _("What wakes idle workers does not arrive."),
        _(
            "Jobs wait for the next poll, up to %(time)s. A pooler in transaction mode does that. "
            "Let workers listen past it, by PGJOBS['LISTEN_DATABASE'], or set PGJOBS['LISTEN'] "
            "to False."
        )
        % {"time": duration(settings.poll_interval)},
    )
    now = _("arrive") if arrives else _("do not arrive")
    return Check("listen", name, now, rule, () if arrives else (finding,))


def _check_clock(connection: psycopg.Connection[Any]) -> Check:
    before = datetime.now(UTC)
    server = read_clock(connection).now
    after = datetime.now(UTC)
    # Between the two, the clocks agree.
    skew = max(before - server, server - after, timedelta(0))
    finding = Finding(
        _("The clock of this machine differs from that of the server by %(time)s.")
        % {"time": duration(skew)},
        _(
            "Jobs follow the server's. Times that the project's code computes here are wrong: the "
            "starts and expiries that it enqueues jobs with, and those in logs."
        ),
    )
    return Check(
        "clock",
        _("Clock of this machine"),
        _("differs by %(time)s") % {"time": duration(skew)},
        _("differs from the server's by over 5 s"),
        (finding,) if skew > _MOST_SKEW else (),
    )


def _check_schema(connection: psycopg.Connection[Any]) -> Check:
    name, rule = _("Tables"), _("an index, a column or a parameter is not as migrations make it")
    try:
        drifts = find_drift(connection)
    except errors.InsufficientPrivilege:
        reason = _("not compared: this role may not create schemas")
        return Check("schema", name, reason, rule)
    now = _("differences: %(count)d") % {"count": len(drifts)} if drifts else _("as made")
    return Check("schema", name, now, rule, tuple(map(_difference, drifts)))


def _difference(drift: Drift) -> Finding:
    values = {"kind": drift.wanted.kind, "name": drift.wanted.name}
    text = (
        _("The %(kind)s %(name)s is missing.")
        if drift.found is None
        else _("The %(kind)s %(name)s is not as migrations make it.")
    )
    wanted = _("It should be: %(wanted)s") % {"wanted": drift.wanted.definition}
    found = _("It is: %(found)s") % {"found": drift.found} if drift.found else ""
    steps = tuple(_correction(drift))
    return Finding(text % values, "" if steps else f"{wanted} {found}".rstrip(), steps)


def _correction(drift: Drift) -> list[Step]:
    wanted = drift.wanted
    title, text = _("Make it so"), _("Nothing has to wait for it.")
    if wanted.kind == "parameter":
        table, parameter = wanted.name.split(".")
        command = f"ALTER TABLE {table} SET ({parameter} = {wanted.definition});"
        return [Step(title, text, command)]
    # An index of a partitioned table cannot be made without a lock.
    if wanted.kind == "index" and " ON ONLY " not in wanted.definition:
        create = wanted.definition.replace(" INDEX ", " INDEX CONCURRENTLY ", 1)
        drop = f"DROP INDEX CONCURRENTLY {wanted.name};\n" if drift.found else ""
        return [Step(title, text, f"{drop}{create};")]
    return []


def _check_sequences(connection: psycopg.Connection[Any]) -> Check:
    lagging = ", ".join(list_lagging_sequences(connection))
    step = Step(
        _("Advance them"),
        _("migrate and maintenance do the same."),
        "SELECT pgjobs_advance_sequences();",
    )
    finding = Finding(
        _("Sequences are behind the rows: %(names)s.") % {"names": lagging},
        _("The rows were copied without them. New jobs can get the ids of existing ones."),
        (step,),
    )
    return Check(
        "sequences",
        _("Sequences"),
        lagging or _("ahead of the rows"),
        _("one is behind the rows"),
        (finding,) if lagging else (),
    )


def _check_publications(connection: psycopg.Connection[Any], settings: PgJobsSettings) -> Check:
    names = list_publications(connection)
    findings = [
        Finding(
            _("The publication %(name)s replicates each partition by itself.") % {"name": name},
            _(
                "A new partition would stop its subscribers, so maintenance creates none. Publish "
                "the parent tables instead, or choose a value for PGJOBS['MAINTENANCE_DDL']."
            ),
            (
                Step(
                    _("Publish the parent tables"),
                    _("Only before the first subscription; it applies to all partitioned tables."),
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
        _("there is one, and PGJOBS['MAINTENANCE_DDL'] is not set"),
        tuple(findings) if settings.maintenance_ddl is None else (),
    )
