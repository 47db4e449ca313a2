"""``manage.py pgjobs_erase``: remove what the tables of jobs say about a person."""

from __future__ import annotations

import sys
from argparse import ArgumentParser, ArgumentTypeError
from collections.abc import Iterator
from typing import Any

from django.core.management.base import CommandError

from ...administration.erasure import Erasure, Person, count, erase
from ...conf import get_settings
from ...exceptions import OperationError
from ..answers import add_json_option, write_answer
from ..preflight import require_schema
from ..shard_command import ShardCommand
from ..shell_user import shell_user


class Command(ShardCommand):
    """Erase the data of a person."""

    help = "Erase what jobs, schedules and the audit log say about a person; cancel what is left."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--tag", help="Jobs with this tag, such as customer:42.")
        parser.add_argument(
            "--argument",
            type=argument,
            action="append",
            default=[],
            metavar="NAME=VALUE",
            help="Jobs with this argument, such as customer_id=42. May be given several times.",
        )
        parser.add_argument(
            "--text",
            help="Everything with this text in it, such as a mail address. With - it is read from "
            "standard input, so that no list of processes shows it.",
        )
        parser.add_argument("--reason", default="", help="For the audit log. Name no person.")
        parser.add_argument("--dry-run", action="store_true", help="Only count them.")
        add_json_option(parser)

    def divide(self, options: dict[str, Any]) -> dict[str, dict[str, Any]]:
        # Standard input can be read only once.
        return super().divide(options | {"text": _text_of(options)})

    def handle(self, *args: Any, **options: Any) -> None:
        text = _text_of(options)
        arguments = dict(options["argument"])
        if len(arguments) < len(options["argument"]):
            raise CommandError("Give one value for each argument, and erase once for each value.")
        require_schema(get_settings().database)
        try:
            person = Person(tag=options["tag"], arguments=arguments, text=text)
            if options["dry_run"]:
                total = count(person)
                write_answer(self.stdout, {"matching": total}, [f"would erase: {total}"], options)
                return
            done = erase(shell_user(), person, reason=options["reason"])
        except OperationError as error:
            raise CommandError(str(error)) from None
        write_answer(self.stdout, done, _lines_of(done), options)
        if done.unreadable:
            raise CommandError(
                f"{len(done.unreadable)} jobs and schedules cannot be decrypted and were not "
                f"searched, such as {done.unreadable[0]}. Erase again where their key is."
            )
        if done.running:
            ids = ", ".join(map(str, done.running))
            raise CommandError(
                f"Some jobs still run, and were asked to stop: {ids}. Erase again when they ended."
            )


def _text_of(options: dict[str, Any]) -> str | None:
    return sys.stdin.readline().strip() if options["text"] == "-" else options["text"]


def _lines_of(done: Erasure) -> Iterator[str]:
    yield f"jobs erased: {done.jobs}"
    yield f"attempts erased: {done.attempts}"
    yield f"schedules deleted: {done.schedules}"
    yield f"entries of the audit log erased: {done.entries}"
    if done.declared:
        yield f"declared in code, change them there: {', '.join(done.declared)}"


def argument(text: str) -> tuple[str, str]:
    """Return name and value of ``--argument``."""
    name, equals, value = text.partition("=")
    if not (name and equals):
        raise ArgumentTypeError(f"{text!r} has no value: write customer_id=42.")
    return name, value
