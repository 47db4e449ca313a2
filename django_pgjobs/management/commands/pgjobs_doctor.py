"""``manage.py pgjobs_doctor``: examine the database, and print what ends each finding."""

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
from ...observability.doctor import INCOMPLETE, as_dict, examine, examine_server
from ...observability.findings import Check, Finding
from ...store.connections.sessions import SessionOptions, connect
from ...store.maintenance.database_state import (
    DatabaseState,
    ServerState,
    inspect_server,
    inspect_tables,
)
from ..preflight import first_line, require_usable_schema
from ..shard_command import ShardCommand

#: Exit codes.
FINDINGS: Final = 1
NOT_EXAMINED: Final = 2


class Command(ShardCommand):
    """Print the findings about the database."""

    help = (
        "Examine the database, and say what to do about each finding. Exit with 1 if there are "
        "any, and with 2 if it cannot be examined."
    )

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--json", action="store_true", help="Print JSON, for programs.")
        parser.add_argument(
            "--skip",
            action="append",
            default=[],
            metavar="CHECK",
            help="Leave out this check, by its id in brackets; may be given several times.",
        )

    def handle(self, *args: Any, **options: Any) -> None:
        checks = _examine(get_settings())
        unknown = set(options["skip"]) - {check.id for check in checks}
        if unknown and checks[-1].id != INCOMPLETE:
            known = ", ".join(check.id for check in checks)
            raise CommandError(
                f"There is no check {min(unknown)!r}, only {known}.", returncode=NOT_EXAMINED
            )
        checks = [check for check in checks if check.id not in options["skip"]]
        if options["json"]:
            self.stdout.write(json.dumps(as_dict(checks), indent=2))
        else:
            self._print(checks)
        if any(check.findings for check in checks):
            sys.exit(FINDINGS)

    def _print(self, checks: list[Check]) -> None:
        for check in checks:
            mark = self.style.ERROR("bad ") if check.findings else self.style.SUCCESS("well")
            self.stdout.write(f"{mark} {check.name} [{check.id}]: {check.now}")
            for finding in check.findings:
                self.stdout.write(indent(_text_of(finding), "     "))


def _examine(settings: PgJobsSettings) -> list[Check]:
    try:
        require_usable_schema(settings.database)
        with connect(
            settings.database, "pgjobs doctor", SessionOptions.from_settings(settings)
        ) as connection:
            return _look(connection, settings)
    except CommandError as error:
        raise CommandError(str(error), returncode=NOT_EXAMINED) from None
    except psycopg.Error as error:
        raise CommandError(
            f"The database cannot be examined: {first_line(error)}", returncode=NOT_EXAMINED
        ) from None


def _look(connection: psycopg.Connection[Any], settings: PgJobsSettings) -> list[Check]:
    """Examine all that can be: the doctor is called when tables are locked or the disk is full."""
    server = inspect_server(connection)
    try:
        tables = inspect_tables(connection, days_ahead=count_days_ahead(connection))
        return examine(connection, DatabaseState.from_facts(server | tables), settings)
    except psycopg.Error as error:
        return examine_server(ServerState.from_facts(server), first_line(error))


def _text_of(finding: Finding) -> str:
    lines = [f"{finding.text} {finding.detail}".rstrip()]
    for step in finding.steps:
        lines += [f"{step.title}: {step.text}".strip(), indent(step.sql, "    ")]
    return "\n".join(lines)
