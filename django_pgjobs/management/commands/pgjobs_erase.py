"""``manage.py pgjobs_erase``: remove a person's data from the job tables."""

from __future__ import annotations

import sys
from argparse import ArgumentParser, ArgumentTypeError
from collections.abc import Iterator
from typing import Any

from django.core.management.base import CommandError

from ...administration.erasure import Erasure, Person, count, erase
from ...conf import get_settings
from ...observability.schema import require_schema
from ..output import add_json_option, write_result
from ..shard_command import ShardCommand
from ..shell_user import shell_user


class Command(ShardCommand):
    help = (
        "Erase a person's data from jobs, schedules and the audit log, and cancel their "
        "unfinished jobs."
    )

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--tag", help="Match jobs with this tag, such as customer:42.")
        parser.add_argument(
            "--argument",
            type=argument,
            action="append",
            default=[],
            metavar="NAME=VALUE",
            help="Match jobs with this argument, such as customer_id=42. Can be repeated.",
        )
        parser.add_argument(
            "--text",
            help="Match anything that contains this text, such as an email address. Use - to read "
            "it from standard input, which keeps it out of the process list.",
        )
        parser.add_argument(
            "--reason", default="", help="A reason for the audit log. Don't name the person."
        )
        parser.add_argument("--dry-run", action="store_true", help="Only count the matches.")
        add_json_option(parser)

    def divide(self, options: dict[str, Any]) -> dict[str, dict[str, Any]]:
        # Standard input can be read only once.
        return super().divide(options | {"text": _text_of(options)})

    def handle(self, *args: Any, **options: Any) -> None:
        text = _text_of(options)
        arguments = dict(options["argument"])
        if len(arguments) < len(options["argument"]):
            raise CommandError("--argument takes one value per name. Erase once for each value.")
        require_schema(get_settings().database)
        person = Person(tag=options["tag"], arguments=arguments, text=text)
        if options["dry_run"]:
            total = count(person)
            write_result(self.stdout, {"matching": total}, [f"would erase: {total}"], options)
            return
        done = erase(shell_user(), person, reason=options["reason"])
        write_result(self.stdout, done, _lines_of(done), options)
        if done.unreadable:
            raise CommandError(
                f"{len(done.unreadable)} jobs and schedules, such as {done.unreadable[0]}, can't "
                "be decrypted and were not searched. Run this command again with their key."
            )
        if done.running:
            ids = ", ".join(map(str, done.running))
            raise CommandError(
                f"These jobs are still running and were asked to stop: {ids}. Run this command "
                "again after they finish."
            )


def _text_of(options: dict[str, Any]) -> str | None:
    return sys.stdin.readline().strip() if options["text"] == "-" else options["text"]


def _lines_of(done: Erasure) -> Iterator[str]:
    yield f"jobs erased: {done.jobs}"
    yield f"attempts erased: {done.attempts}"
    yield f"schedules deleted: {done.schedules}"
    yield f"audit log entries erased: {done.entries}"
    if done.declared:
        yield f"schedules to change in the code that declares them: {', '.join(done.declared)}"


def argument(text: str) -> tuple[str, str]:
    """Parse ``--argument`` into a name and a value."""
    name, equals, value = text.partition("=")
    if not (name and equals):
        raise ArgumentTypeError(f"must be NAME=VALUE, such as customer_id=42, not {text!r}")
    return name, value
