"""``manage.py pgjobs_doctor``: check the database, and print how to fix each finding."""

from __future__ import annotations

import json
import sys
from argparse import ArgumentParser
from textwrap import indent
from typing import Any, Final

import psycopg
from django.core.management.base import CommandError

from ...conf import PgJobsSettings, get_settings
from ...maintenance.inspector import count_days_ahead
from ...monitoring.database.doctor import INCOMPLETE, as_dict, examine, examine_server
from ...monitoring.database.findings import Check, Finding
from ...monitoring.database.schema import first_line, require_usable_schema
from ...monitoring.status.disruptions import check_writes
from ...parsing.suggestions import suggest
from ...store.connections.sessions import SessionOptions, connect
from ...store.maintenance.database_state import (
    DatabaseState,
    ServerState,
    inspect_server,
    inspect_tables,
)
from ...store.monitoring.server import has_citus
from ..options import Many
from ..shard_command import ShardCommand

#: Exit codes.
FINDINGS: Final = 1
NOT_EXAMINED: Final = 2

_FORCE_TWO_PHASE_COMMIT: Final = (
    "This database uses Citus, which commits a write to one other node separately from the job "
    "tables. A crash in between can lose a job, or repeat an atomic job's write. To force a "
    "two-phase commit, also write to a table that you have added with "
    'citus_add_local_table_to_metadata(). See "Patroni, Citus and hosted databases" in the docs.'
)


class Command(ShardCommand):
    help = (
        "Check the database for problems and explain how to fix them. Exits with 1 if there are "
        "findings, and with 2 if the database can't be checked."
    )

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "--skip",
            action=Many,
            may_be_empty=True,
            metavar="CHECK",
            help="Skip the checks with these ids, which are shown in brackets.",
        )

    def handle(self, *args: Any, **options: Any) -> None:
        checks, tips = _examine(get_settings())
        unknown = set(options["skip"]) - {check.id for check in checks}
        # If some checks couldn't run, an id that isn't among the rest may still be valid.
        if unknown and checks[-1].id != INCOMPLETE:
            hint = suggest(min(unknown), [check.id for check in checks])
            raise CommandError(f"Unknown check {min(unknown)!r}. {hint}", returncode=NOT_EXAMINED)
        checks = [check for check in checks if check.id not in options["skip"]]
        if options["json"]:
            self.stdout.write(json.dumps(as_dict(checks) | {"tips": tips}, indent=2))
        else:
            self._print(checks)
            for tip in tips:
                self.stdout.write(f"{self.style.WARNING('tip ')} {tip}")
        if any(check.findings for check in checks):
            sys.exit(FINDINGS)

    def _print(self, checks: list[Check]) -> None:
        for check in checks:
            mark = self.style.ERROR("bad ") if check.findings else self.style.SUCCESS("ok  ")
            self.stdout.write(f"{mark} {check.name} [{check.id}]: {check.now}")
            for finding in check.findings:
                self.stdout.write(indent(_format_finding(finding), "     "))


def _examine(settings: PgJobsSettings) -> tuple[list[Check], list[str]]:
    """Return the checks, and the tips that depend on the database."""
    try:
        require_usable_schema(settings.database)
        with connect(
            settings.database, "pgjobs doctor", SessionOptions.from_settings(settings)
        ) as connection:
            tips = [_FORCE_TWO_PHASE_COMMIT] if has_citus(connection) else []
            return [check_writes(connection), *_run_checks(connection, settings)], tips
    except CommandError as error:
        raise CommandError(str(error), returncode=NOT_EXAMINED) from None
    except psycopg.Error as error:
        raise CommandError(
            f"The database cannot be checked: {first_line(error)}", returncode=NOT_EXAMINED
        ) from None


def _run_checks(connection: psycopg.Connection[Any], settings: PgJobsSettings) -> list[Check]:
    """Run as many checks as possible: tables may be locked, or the disk may be full."""
    server = inspect_server(connection)
    try:
        tables = inspect_tables(connection, days_ahead=count_days_ahead(connection))
        return examine(connection, DatabaseState.from_facts(server | tables), settings)
    except psycopg.Error as error:
        return examine_server(ServerState.from_facts(server), first_line(error))


def _format_finding(finding: Finding) -> str:
    lines = [f"{finding.text} {finding.detail}".rstrip()]
    for step in finding.steps:
        lines += [f"{step.title}: {step.text}".strip(), indent(step.sql, "    ")]
    return "\n".join(lines)
