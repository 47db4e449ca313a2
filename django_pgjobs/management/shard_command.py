"""Base classes of commands: broken pipes, errors of the database in words, a run on each shard."""

from __future__ import annotations

import json
import os
import sys
from argparse import ArgumentParser
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from io import StringIO
from typing import Any, Final

import psycopg
from django.core.management.base import BaseCommand, CommandError, CommandParser
from django.db import DatabaseError, OperationalError

from ..conf import get_settings, get_shards
from ..exceptions import ShardUnavailable
from ..shards import noting_outage, on_shard, shard_of, shards_in_reach, split_by_shard
from ..suggestions import suggest
from .answers import as_json
from .preflight import first_line, refusal_of

#: The exit code that shells report for SIGPIPE.
_BROKEN_PIPE: Final = 141


def add_shard_option(parser: ArgumentParser) -> None:
    """Let a command be limited to some shards."""
    parser.add_argument(
        "--shard",
        action="append",
        metavar="ALIAS",
        help="Only this database of PGJOBS['SHARDS']; may be repeated. All unless given.",
    )


def chosen_shards(options: dict[str, Any]) -> list[str]:
    """Return the aliases of ``--shard``, or all.

    Raises:
        CommandError: one is no shard.
    """
    given = options.get("shard") or shards_in_reach()
    aliases = [given] if isinstance(given, str) else list(dict.fromkeys(given))
    for alias in aliases:
        if alias not in get_shards():
            raise CommandError(
                f"There is no shard {alias!r}. {suggest(alias, list(get_shards()))}"
            )
    return aliases


class PrintingCommand(BaseCommand):
    """A command that ends quietly at a broken pipe, as when its output goes to ``head``."""

    def run_from_argv(self, argv: list[str]) -> None:
        try:
            try:
                super().run_from_argv(argv)
            finally:
                sys.stdout.flush()
        except BrokenPipeError:
            # Python flushes once more when it exits.
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
            sys.exit(_BROKEN_PIPE)


class DatabaseCommand(PrintingCommand):
    """A command that tells errors of the database in a sentence, with what to do."""

    def execute(self, *args: Any, **options: Any) -> Any:
        with _errors_in_words():
            return super().execute(*args, **options)


@contextmanager
def _errors_in_words() -> Iterator[None]:
    try:
        yield
    except ShardUnavailable as error:
        raise CommandError(str(error)) from None
    except (DatabaseError, psycopg.Error) as error:
        raise refusal_of(error) from error
    except UnicodeEncodeError as error:
        raise CommandError(f"A text is not valid {error.encoding}: {error.reason}.") from None


class ShardCommand(PrintingCommand):
    """A command whose ``handle`` knows one database. With shards it is called for each.

    Their answers follow one another under their aliases; in JSON they are one object by alias. A
    shard that fails holds up no other, and the exit code is the worst.
    """

    def create_parser(self, prog_name: str, subcommand: str, **kwargs: Any) -> CommandParser:
        parser = super().create_parser(prog_name, subcommand, **kwargs)
        add_shard_option(parser)
        return parser

    def divide(self, options: dict[str, Any]) -> dict[str, dict[str, Any]]:
        """Return the options for each shard that has a part in the work; none to run just once."""
        return dict.fromkeys(chosen_shards(options), options)

    def divide_jobs(self, options: dict[str, Any]) -> dict[str, dict[str, Any]]:
        """Give each shard those of the argument ``id`` that it has."""
        if options["shard"]:
            return dict.fromkeys(chosen_shards(options), options)
        if isinstance(options["id"], int):
            return {shard_of(options["id"]): options}
        return {
            alias: options | {"id": ids} for alias, ids in split_by_shard(options["id"]).items()
        }

    def divide_names(
        self, options: dict[str, Any], argument: str, find: Callable[[str], object]
    ) -> dict[str, dict[str, Any]]:
        """Give each shard those names of an argument for which ``find`` does not fail there."""
        aliases = chosen_shards(options)
        parts: dict[str, list[str]] = {} if options[argument] else {alias: [] for alias in aliases}
        for name in options[argument]:
            refusals = []
            for alias in aliases:
                try:
                    # One that does not answer says so when it has its turn.
                    with on_shard(alias), noting_outage(alias, {}):
                        find(name)
                    parts.setdefault(alias, []).append(name)
                except CommandError as error:
                    refusals.append(error)
            if len(refusals) == len(aliases):
                raise refusals[0]
        return {alias: options | {argument: names} for alias, names in parts.items()}

    def execute(self, *args: Any, **options: Any) -> Any:
        if not options["skip_checks"]:
            # Before the settings are read: the checks say in words what is wrong with them.
            self.check()
        options |= {"skip_checks": True}
        chosen_shards(options)
        with _errors_in_words():
            parts = self.divide(options) if get_settings().shards else {}
            return (
                self._execute_each(parts, options) if parts else super().execute(*args, **options)
            )

    def _execute_each(self, parts: dict[str, dict[str, Any]], options: dict[str, Any]) -> None:
        out, is_json = options.get("stdout") or sys.stdout, options.get("json")
        answers: dict[str, Any] = {}
        failures: dict[str, CommandError] = {}
        for alias, own in parts.items():
            answer = StringIO()
            if not is_json:
                # A comment in SQL, which one of the commands prints.
                out.write(f"-- {alias}\n")
            if failure := self._execute_on(alias, own | {"stdout": answer if is_json else out}):
                failures[alias] = failure
            answers[alias] = json.loads(answer.getvalue() or "null")
        if is_json:
            out.write(as_json(answers) + "\n")
        if failures:
            raise CommandError(
                "\n".join(f"{alias}: {failure}" for alias, failure in failures.items()),
                returncode=max(failure.returncode for failure in failures.values()),
            )

    def _execute_on(self, alias: str, options: dict[str, Any]) -> CommandError | None:
        try:
            with on_shard(alias):
                super().execute(**options)
        except CommandError as error:
            return error
        except (OperationalError, ShardUnavailable) as error:
            return CommandError(first_line(error))
        except (DatabaseError, psycopg.Error) as error:
            return refusal_of(error)
        except SystemExit as end:
            return CommandError("It has problems.", returncode=int(end.code)) if end.code else None
        return None
