"""Base classes for commands: broken pipes, readable errors, and running on each shard."""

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
from ..exceptions import OperationError, ShardUnavailable
from ..observability.schema import command_error_for, first_line
from ..shards import noting_outage, on_shard, shard_of, shards_in_reach, split_by_shard
from ..suggestions import suggest
from .output import as_json

#: The exit code that shells report for SIGPIPE.
_BROKEN_PIPE: Final = 141


def add_shard_option(parser: ArgumentParser) -> None:
    """Add ``--shard``."""
    parser.add_argument(
        "--shard",
        action="append",
        metavar="ALIAS",
        help="Use only this database from PGJOBS['SHARDS']. Can be repeated. Defaults to all.",
    )


def chosen_shards(options: dict[str, Any]) -> list[str]:
    """Return the aliases given with ``--shard``, or all of them.

    Raises:
        CommandError: an alias isn't a shard.
    """
    given = options.get("shard") or shards_in_reach()
    aliases = [given] if isinstance(given, str) else list(dict.fromkeys(given))
    for alias in aliases:
        if alias not in get_shards():
            raise CommandError(f"Unknown shard {alias!r}. {suggest(alias, list(get_shards()))}")
    return aliases


class PrintingCommand(BaseCommand):
    """A command that exits quietly on a broken pipe, as when its output is piped to ``head``."""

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
    """A command that reports operation and database errors as a message, not a traceback."""

    def execute(self, *args: Any, **options: Any) -> Any:
        with _as_command_errors():
            return super().execute(*args, **options)


@contextmanager
def _as_command_errors() -> Iterator[None]:
    try:
        yield
    except (OperationError, ShardUnavailable) as error:
        raise CommandError(str(error)) from None
    except (DatabaseError, psycopg.Error) as error:
        raise command_error_for(error) from error
    except UnicodeEncodeError as error:
        raise CommandError(f"The input is not valid {error.encoding}: {error.reason}.") from None


class ShardCommand(PrintingCommand):
    """A command whose ``handle`` works on one database, and is called once for each shard.

    Each shard's output is printed under its alias, or as one JSON object keyed by alias. A shard
    that fails doesn't stop the others, and the exit code is the highest of all.
    """

    def create_parser(self, prog_name: str, subcommand: str, **kwargs: Any) -> CommandParser:
        parser = super().create_parser(prog_name, subcommand, **kwargs)
        add_shard_option(parser)
        return parser

    def divide(self, options: dict[str, Any]) -> dict[str, dict[str, Any]]:
        """Return the options for each shard that has work to do. Empty means: run just once."""
        return dict.fromkeys(chosen_shards(options), options)

    def divide_jobs(self, options: dict[str, Any]) -> dict[str, dict[str, Any]]:
        """Give each shard the ``id`` arguments of the jobs that it has."""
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
        """Give each shard the names in ``argument`` for which ``find`` succeeds there."""
        aliases = chosen_shards(options)
        parts: dict[str, list[str]] = {} if options[argument] else {alias: [] for alias in aliases}
        for name in options[argument]:
            errors = []
            for alias in aliases:
                try:
                    # A shard that is down reports the error when the command runs on it.
                    with on_shard(alias), noting_outage(alias, {}):
                        find(name)
                    parts.setdefault(alias, []).append(name)
                except CommandError as error:
                    errors.append(error)
            if len(errors) == len(aliases):
                raise errors[0]
        return {alias: options | {argument: names} for alias, names in parts.items()}

    def execute(self, *args: Any, **options: Any) -> Any:
        if not options["skip_checks"]:
            # Run the checks before reading the settings: they explain what is wrong with them.
            self.check()
        options |= {"skip_checks": True}
        chosen_shards(options)
        with _as_command_errors():
            parts = self.divide(options) if get_settings().shards else {}
            return (
                self._execute_each(parts, options) if parts else super().execute(*args, **options)
            )

    def _execute_each(self, parts: dict[str, dict[str, Any]], options: dict[str, Any]) -> None:
        out, is_json = options.get("stdout") or sys.stdout, options.get("json")
        results: dict[str, Any] = {}
        failures: dict[str, CommandError] = {}
        for alias, own in parts.items():
            buffer = StringIO()
            if not is_json:
                # The heading is an SQL comment, because pgjobs_roles prints SQL.
                out.write(f"-- {alias}\n")
            if failure := self._execute_on(alias, own | {"stdout": buffer if is_json else out}):
                failures[alias] = failure
            results[alias] = json.loads(buffer.getvalue() or "null")
        if is_json:
            out.write(as_json(results) + "\n")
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
        except OperationError as error:
            return CommandError(str(error))
        except (OperationalError, ShardUnavailable) as error:
            return CommandError(first_line(error))
        except (DatabaseError, psycopg.Error) as error:
            return command_error_for(error)
        except SystemExit as end:
            return CommandError("Problems found.", returncode=int(end.code)) if end.code else None
        return None
