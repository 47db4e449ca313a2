"""``manage.py pgjobs_enqueue``: enqueue a job from the shell.

The job's arguments are given as *entries*. Each is ``name=value``, a JSON object, or a dict from
``call_command()``. A value is parsed by the annotation of the handler's parameter.
"""

from __future__ import annotations

import re
from argparse import ArgumentParser
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from django.core.management.base import CommandError

from ...arguments.payloads import decode_stored
from ...arguments.task_arguments import is_wrapped
from ...arguments.typed_text import read_argument, read_arguments, read_json
from ...definitions.definition import JobDefinition
from ...definitions.django_tasks import DjangoTaskDefinition
from ...exceptions import InvalidPayload, UndecodablePayload
from ...operations.actions.enqueueing import enqueue_job
from ...operations.enqueue_notes import describe_input, warn_of_options
from ...operations.job_names import load_job
from ...parsing import ParseError, short_repr
from ...parsing.tenants import HashedTenant, tenant_id_with_key, with_entered_key
from ..arguments import add_reason_option, future, integer, tenant
from ..interaction import shell_user
from ..names import explain_queue, find_unknown_queues, resolve_job
from ..options import Many
from ..shard_command import DatabaseCommand
from ..standard_input import add_encoding_option, read_lines

_PAIR: Final = re.compile(r"([\w-]+)=(.*)", re.DOTALL)

_OPTIONS: Final = ("tenant", "queue", "priority", "at", "unique_key", "idempotency_key", "tags")


class Command(DatabaseCommand):
    help = "Enqueue a job, and print its id."

    def add_arguments(self, parser: ArgumentParser) -> None:
        # Arguments may follow an option.
        parser.parse_args = parser.parse_intermixed_args  # type: ignore[method-assign]
        parser.add_argument("job", help="The job's name, or its last parts.")
        parser.add_argument(
            "arguments",
            nargs="*",
            default=[],
            metavar="NAME=VALUE",
            help="An argument, read by its annotation, or a JSON object of arguments. Use - to "
            "read them from standard input, which keeps them out of the process list.",
        )
        parser.add_argument(
            "--tenant",
            type=_tenant_with_key,
            help="Defaults to the job's tenant_by, or to no tenant.",
        )
        parser.add_argument("--queue", help="Defaults to the job's queue.")
        parser.add_argument("--priority", type=integer, help="Higher runs first.")
        parser.add_argument(
            "--at", type=future, help="Earliest start, such as 2026-02-28T03:00 or 2h (from now)."
        )
        parser.add_argument(
            "--unique-key", metavar="KEY", help="Add no job if an unfinished one has this key."
        )
        parser.add_argument(
            "--idempotency-key",
            metavar="KEY",
            help="Add no job if one has had this key within the job's unique_for.",
        )
        parser.add_argument("--tag", action=Many, dest="tags", metavar="TAG", help="Add a tag.")
        add_encoding_option(parser)
        add_reason_option(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        definition = load_job(resolve_job(options["job"]))
        entries = [
            entry
            for argument in options["arguments"]
            for entry in _expand_standard_input(argument, options["encoding"])
        ]
        arguments = _read_all(definition, entries)
        _check_task_call(definition, arguments)
        queues = [] if options["queue"] is None else [options["queue"]]
        for name, known_queues in find_unknown_queues(queues).items():
            self.warn(explain_queue(name, known_queues))
        enqueue_options = {name: options[name] for name in _OPTIONS if options[name] is not None}
        for warning in warn_of_options(definition, enqueue_options):
            self.warn(warning)
        enqueued = enqueue_job(
            shell_user(), definition.name, arguments, reason=options["reason"], **enqueue_options
        )
        line = (
            f"enqueued: {enqueued.id}" if enqueued.created else f"already enqueued: {enqueued.id}"
        )
        data = {"id": enqueued.id, "job": definition.name, "created": enqueued.created}
        self.write(data, [line], options)
        if enqueued.created and options["verbosity"]:
            is_private = "-" in options["arguments"]
            note = describe_input(definition, arguments, options["at"], is_private=is_private)
            # Scripts read the id from standard output.
            self.stderr.write(note, style_func=str)


def _tenant_with_key(value: object) -> int:
    """Parse ``--tenant`` like ``tenant``, but remember what the id was derived from.

    A UUID or a string is hashed to a tenant id, and the job stores the original value too.
    """
    if not isinstance(value, str) and isinstance(keyed := tenant_id_with_key(value), HashedTenant):
        return keyed
    return with_entered_key(tenant(value), str(value))


def _expand_standard_input(argument: Any, encoding: str) -> list[Any]:
    """Replace ``-`` with standard input: a JSON object, or one ``name=value`` per line."""
    if argument != "-":
        return [argument]
    lines = read_lines("Arguments, one NAME=VALUE per line. End with Ctrl-D:", encoding)
    text = "\n".join(lines)
    if not text.strip():
        raise CommandError("Standard input has no arguments.")
    if text.lstrip().startswith("{"):
        return [text]
    numbered = enumerate(map(str.strip, lines), 1)
    return [_read_line(number, line) for number, line in numbered if line and line[0] != "#"]


def _read_line(number: int, line: str) -> str | dict[str, str]:
    """Return the entry on a line of standard input. Only a quoted value can have a comment."""
    name, sign, value = line.partition("=")
    name = name.strip()
    quote = value.lstrip()[:1]
    if quote not in {"'", '"'}:
        if re.search(r"\s#", value):
            raise CommandError(
                f"Line {number}: '#' could be text, or start a comment. Put the value in quotes."
            )
        return f"{name}{sign}{value.lstrip()}"
    rest = value.lstrip()[1:]
    ends = [match.start() for match in re.finditer(rf"{quote}(?:\Z|\s+#)", rest)]
    if len(ends) != 1:
        raise CommandError(
            f"Line {number}: it is unclear where the quoted value ends. Put the same quote at its "
            "end, and any comment on a line of its own. If the value has a '#', try JSON."
        )
    # As a string in JSON, it stays text unless the parameter has another type.
    return {name: rest[: ends[0]]}


def _read_value(function: Callable[..., Any], name: str, text: str) -> Any:
    """Read an argument. A trailing comma is a separator, unless the value is text."""
    if text.endswith(","):
        with suppress(ParseError):
            if type(value := read_argument(function, name, text[:-1])) is not str:
                return value
    return read_argument(function, name, text)


def _read_all(definition: JobDefinition, entries: list[Any]) -> dict[str, Any]:
    """Read and merge the entries into the job's arguments. Refuse a name that is repeated."""
    arguments: dict[str, Any] = {}
    for entry in entries:
        try:
            parsed = definition.from_person(_read_entry(definition, entry), {})
        except (InvalidPayload, ParseError, UndecodablePayload) as error:
            raise CommandError(f"Invalid arguments for {definition.name}: {error}") from None
        if repeated := parsed.keys() & arguments.keys():
            name = next(iter(repeated))
            raise CommandError(f"The argument {name!r} was given more than once.")
        arguments |= parsed
    return arguments


def _check_task_call(definition: JobDefinition, arguments: dict[str, Any]) -> None:
    """Refuse a Django task whose arguments don't fit its function, because it can only fail.

    ``enqueue_job`` checks arguments that are given by name. This covers the other cases: no
    arguments at all, or ``args`` and ``kwargs`` as a task stores them.
    """
    is_stored_form = not arguments or is_wrapped(arguments)
    if not (isinstance(definition, DjangoTaskDefinition) and is_stored_form):
        return
    if error := definition.find_call_error(**arguments):
        raise CommandError(str(error))


def _read_entry(definition: JobDefinition, entry: Any) -> dict[str, Any]:
    """Read ``name=value``, a JSON object, or the dict that ``call_command`` was given."""
    if isinstance(entry, str) and (pair := _PAIR.fullmatch(entry)):
        name, text = pair.groups()
        try:
            # The receiver is the callable whose annotation says how to read this argument.
            return {name: _read_value(definition.annotation_source(name), name, text)}
        except ParseError as error:
            raise CommandError(f"Invalid argument {name}: {error}") from None
    if isinstance(entry, str) and entry.lstrip().startswith("{"):
        entry = decode_stored(read_json(entry))
    if not isinstance(entry, dict):
        raise CommandError(
            f"Expected NAME=VALUE or a JSON object, not {short_repr(entry)}. "
            f"The job is {definition.name}{definition.call_signature}."
        )
    arguments: dict[str, Any] = {}
    for name, value in entry.items():
        arguments |= read_arguments(definition.annotation_source(name), {name: value})
    return arguments
