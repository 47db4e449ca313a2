"""Base classes for commands: options, Ctrl-C, readable errors, and running on each shard.

Each class builds on an earlier one:

- ``ParsingCommand`` reads options in the same way from a shell and from ``call_command()``.
- ``PrintingCommand`` adds text and JSON output, and confirmations.
- ``DatabaseCommand`` is a ``PrintingCommand`` that turns database errors into messages.
- ``ShardCommand`` is a ``PrintingCommand`` that calls ``prepare`` once, ``divide`` to decide what
  each shard has to do, and then ``handle`` on each of those shards.
"""

from __future__ import annotations

import json
import os
import sys
from argparse import ArgumentParser
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import asdict
from io import StringIO
from typing import Any, Final

import psycopg
from django.core.management.base import BaseCommand, CommandError, CommandParser, OutputWrapper
from django.db import DatabaseError, OperationalError

from ..conf import chosen_shard, get_settings, get_shards
from ..exceptions import OperationError, ShardUnavailable
from ..monitoring.database.schema import command_error_for, first_line
from ..parsing.suggestions import suggest
from ..shards import noting_outage, on_shard, selected_shards, split_by_shard
from .interaction import ask_to_confirm
from .options import Many, Single, detect_repeated_options, read_keywords
from .output import as_json, one_line

#: The exit codes that shells report for SIGINT and SIGPIPE.
_INTERRUPTED: Final = 130
_BROKEN_PIPE: Final = 141


def add_shard_option(parser: ArgumentParser) -> None:
    """Add ``--shard``."""
    parser.add_argument(
        "--shard",
        action=Many,
        may_be_empty=True,
        metavar="ALIAS",
        help="Use only these databases from PGJOBS['SHARDS']. Defaults to all.",
    )


def chosen_shards(options: dict[str, Any]) -> list[str]:
    """Return the aliases given with ``--shard``, or all of them.

    Raises:
        CommandError: an alias isn't a shard.
    """
    aliases: list[str] = options.get("shard") or selected_shards()
    for alias in aliases:
        if alias not in get_shards():
            raise CommandError(f"Unknown shard {alias!r}. {suggest(alias, list(get_shards()))}")
    return aliases


class ParsingCommand(BaseCommand):
    """A command that drops no value of an option, whether a shell or Python calls it."""

    #: What an option that takes one value does with a second.
    single_action: type[Single] = Single

    _parser: CommandParser | None = None

    @property
    def owns_process(self) -> bool:
        """Whether the command was given on the command line, and not to ``call_command()``."""
        return getattr(self, "_called_from_command_line", False)

    def create_parser(self, prog_name: str, subcommand: str, **kwargs: Any) -> CommandParser:
        self._parser = super().create_parser(prog_name, subcommand, **kwargs)
        detect_repeated_options(self._parser, self.single_action)
        return self._parser

    def execute(self, *args: Any, **options: Any) -> Any:
        parser = self._parser or self.create_parser("", "")
        return self.execute_parsed(*args, **read_keywords(parser, options))

    def execute_parsed(self, *args: Any, **options: Any) -> Any:
        """Like Django's ``execute``, but all options have been read."""
        return super().execute(*args, **options)


class PrintingCommand(ParsingCommand):
    """A command that exits without a traceback on Ctrl-C, and when piped to ``head``."""

    stealth_options = ("interactive",)

    #: Whether to add the usual ``--json``.
    has_json_option = True

    def create_parser(self, prog_name: str, subcommand: str, **kwargs: Any) -> CommandParser:
        parser = super().create_parser(prog_name, subcommand, **kwargs)
        if self.has_json_option:
            parser.add_argument("--json", action="store_true", help="Print the result as JSON.")
        return parser

    def run_from_argv(self, argv: list[str]) -> None:
        try:
            try:
                super().run_from_argv(argv)
            finally:
                sys.stdout.flush()
        except BrokenPipeError:
            # Redirect stdout to /dev/null, because Python flushes it once more when it exits.
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
            sys.exit(_BROKEN_PIPE)
        except KeyboardInterrupt as interrupt:
            self.stderr.write(" ".join(["Interrupted.", *getattr(interrupt, "__notes__", ())]))
            sys.exit(_INTERRUPTED)

    def is_interactive(self, options: dict[str, Any]) -> bool:
        """Return whether a person typed the command at a terminal, and may be asked."""
        is_typed = self.owns_process and not options["no_input"]
        return bool(is_typed and sys.stdin and sys.stdin.isatty() and sys.stdout.isatty())

    def ask(self, question: str) -> None:
        """Ask for confirmation, and raise CommandError unless it is given."""
        shard = chosen_shard.get() if get_settings().shards else None
        ask_to_confirm(f"{shard}: {question}" if shard else question)

    def write(self, data: Any, lines: Iterable[str], options: dict[str, Any]) -> None:
        """Print ``lines``, or with ``--json`` print ``data``: a dict, a list or a dataclass."""
        if options["json"]:
            self.stdout.write(as_json(data if isinstance(data, dict | list) else asdict(data)))
            return
        for line in lines:
            self.stdout.write(one_line(line))

    def warn(self, message: str) -> None:
        """Print a warning to stderr."""
        self.stderr.write(f"Warning: {one_line(message)}")


class DatabaseCommand(PrintingCommand):
    """A command that reports operation and database errors as a message, not a traceback."""

    def execute_parsed(self, *args: Any, **options: Any) -> Any:
        with _as_command_errors():
            return super().execute_parsed(*args, **options)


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

    def prepare(self, options: dict[str, Any]) -> dict[str, Any]:
        """Check the options and resolve names, once and before any shard changes."""
        return options

    def divide(self, options: dict[str, Any]) -> dict[str, dict[str, Any]]:
        """Return the options for each shard that has work to do. Empty means: run just once."""
        if options.get("id"):
            return self._divide_jobs(options)
        return dict.fromkeys(chosen_shards(options), options)

    def _divide_jobs(self, options: dict[str, Any]) -> dict[str, dict[str, Any]]:
        """Give each shard the ``id`` arguments of the jobs that it has."""
        chosen = options["shard"] or list(get_shards())
        if len(options["shard"]) == 1:
            return {chosen[0]: options}
        parts: dict[str, list[int]] = {}
        for alias, ids in split_by_shard(options["id"]).items():
            # A job on a shard that wasn't chosen is reported as unknown.
            parts.setdefault(alias if alias in chosen else chosen[0], []).extend(ids)
        return {alias: options | {"id": ids} for alias, ids in parts.items()}

    def divide_names_by_shard(
        self, options: dict[str, Any], argument: str, find: Callable[[str], object]
    ) -> dict[str, dict[str, Any]]:
        """Give each shard those names in ``options[argument]`` that exist on it.

        ``find`` looks up a name on the current shard, and raises CommandError if it is unknown.
        That error is passed on only if no shard knows the name.
        """
        aliases = chosen_shards(options)
        if not options[argument]:
            # Without names, the command runs on every shard.
            return {alias: options | {argument: []} for alias in aliases}
        parts: dict[str, list[str]] = {}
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

    def execute_parsed(self, *args: Any, **options: Any) -> Any:
        if options.get("stderr"):
            self.stderr = OutputWrapper(options["stderr"])
        if not options["skip_checks"]:
            # Run the checks before reading the settings: they explain what is wrong with them.
            self.check()
        options |= {"skip_checks": True}
        # Reject an unknown --shard before doing anything else.
        chosen_shards(options)
        with _as_command_errors():
            options = self.prepare(options)
            parts = self.divide(options) if get_settings().shards else {}
            if parts:
                return self._execute_each(parts, options)
            return super().execute_parsed(*args, **options)

    def _execute_each(self, parts: dict[str, dict[str, Any]], options: dict[str, Any]) -> None:
        """Run the command on each shard with that shard's options, and then report failures."""
        out = options.get("stdout") or sys.stdout
        is_json = options.get("json")
        failures: dict[str, CommandError] = {}
        buffers: dict[str, StringIO] = {}
        try:
            for alias, shard_options in parts.items():
                if not is_json:
                    # The heading is an SQL comment, because pgjobs_roles prints SQL.
                    out.write(f"-- {alias}\n")
                stdout = buffers.setdefault(alias, StringIO()) if is_json else out
                if failure := self._execute_on(alias, shard_options | {"stdout": stdout}):
                    failures[alias] = failure
        finally:
            # Print the results even after Ctrl-C, to say what was done.
            if is_json:
                results = {
                    name: json.loads(buffer.getvalue() or "null")
                    for name, buffer in buffers.items()
                }
                out.write(as_json(results) + "\n")
        if failures:
            raise CommandError(
                "\n".join(f"{alias}: {failure}" for alias, failure in failures.items()),
                returncode=max(failure.returncode for failure in failures.values()),
            )

    def _execute_on(self, alias: str, options: dict[str, Any]) -> CommandError | None:
        """Run the command on one shard. Return its error instead of raising it."""
        try:
            with on_shard(alias):
                super().execute_parsed(**options)
        except CommandError as error:
            return error
        except OperationError as error:
            return CommandError(str(error))
        except (OperationalError, ShardUnavailable) as error:
            return CommandError(first_line(error))
        except (DatabaseError, psycopg.Error) as error:
            return command_error_for(error)
        except SystemExit as end:
            # A command such as pgjobs_doctor reports its findings with an exit code.
            return CommandError("Problems found.", returncode=int(end.code)) if end.code else None
        return None
