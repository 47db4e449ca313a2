"""``manage.py pgjobs_explain``: check the query plans of all statements."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Iterable, Iterator
from dataclasses import asdict
from typing import Any

from django.core.management.base import CommandError

from ...conf import get_settings
from ...monitoring.database.plans import Verdict, judge_statements
from ...monitoring.database.schema import require_schema
from ...parsing.suggestions import suggest
from ...store.connections.sessions import SessionOptions, connect
from ...store.monitoring.explain import psql_scripts
from ..names import check_queues
from ..output import as_json
from ..shard_command import ShardCommand


class Command(ShardCommand):
    help = "Check the query plan of each SQL statement for scans or sorts of a whole table."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "--queue", help="The queue to plan for. Defaults to PGJOBS['DEFAULT_QUEUE']."
        )
        parser.add_argument("--sql", metavar="NAME", help="Only print this statement, for psql.")

    def prepare(self, options: dict[str, Any]) -> dict[str, Any]:
        if "," in (options["queue"] or ""):
            raise CommandError(f"--queue takes one queue, not {options['queue']!r}.")
        check_queues([options["queue"]] if options["queue"] else [], self.warn)
        return options

    def handle(self, *args: Any, **options: Any) -> None:
        if name := options["sql"]:
            self._print(name.rpartition("/")[2].removesuffix(".sql"))
            return
        settings = get_settings()
        require_schema(settings.database)
        with connect(
            settings.database, "pgjobs explain", SessionOptions.from_settings(settings)
        ) as connection:
            verdicts = judge_statements(
                connection, queue=options["queue"] or settings.default_queue
            )
        bad = [verdict for verdict in verdicts if verdict.problems]
        if options["json"]:
            self.stdout.write(as_json([asdict(verdict) for verdict in verdicts]))
        else:
            # self.write() would escape the color codes.
            self.stdout.write("\n".join(self._format_verdicts(verdicts)))
        if bad:
            raise CommandError(
                f"{len(bad)} of {len(verdicts)} statements read too many rows. Compare the "
                "indexes with the schema reference in the django-pgjobs documentation, "
                "run ANALYZE, and check planner settings."
            )

    def _print(self, name: str) -> None:
        statements = psql_scripts()
        if name not in statements:
            raise CommandError(f"There is no statement {name!r}. {suggest(name, statements)}")
        self.stdout.write(statements[name])

    def _format_verdicts(self, verdicts: Iterable[Verdict]) -> Iterator[str]:
        for verdict in verdicts:
            mark = self.style.ERROR("bad") if verdict.problems else self.style.SUCCESS("ok ")
            yield f"{mark} {verdict.name}"
            for problem in verdict.problems:
                yield f"      {problem}"
