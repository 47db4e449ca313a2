"""Argparse actions that never drop a value silently.

By default, argparse keeps only "b" of ``--queue a --queue b``, so a command would miss jobs that
the operator has selected. ``Many`` collects both values, and ``Single`` refuses the second.

``call_command`` passes keyword arguments to a command without parsing them. ``read_keywords``
makes up for that, so that a command gets the same values from Python as from a shell.

Each action has a ``read`` method, which converts and checks such a keyword argument.
"""

from __future__ import annotations

import sys
from argparse import Action, ArgumentError, ArgumentParser, ArgumentTypeError, Namespace
from collections.abc import Iterable, Mapping, Sequence
from datetime import date, timedelta
from numbers import Number
from typing import Any, Final

from django.core.management.base import BaseCommand, CommandError

from ..adapters.task_objects import is_task, is_task_result
from ..models import ActiveJob, CompletedJob
from ..operations.job_names import name_of_job
from ..parsing import parse_boolean, parse_id, parse_ids, parse_list, short_repr
from ..parsing.suggestions import suggest
from ..producer.handles.enqueued import EnqueuedJob
from ..producer.jobs import Job

#: A hidden option that holds the values that argparse has read, by ``dest``. It tells them apart
#: from defaults and from the keyword arguments of ``call_command``.
_PARSED: Final = "_parsed"

_VALUE_ERRORS: Final = (ArgumentTypeError, TypeError, ValueError)


class Single(Action):
    """Stores one value, and refuses a second. argparse's own action silently drops the first."""

    def __call__(
        self, parser: ArgumentParser, namespace: Namespace, values: Any, _flag: str | None = None
    ) -> None:
        parsed = vars(namespace).get(_PARSED, {})
        if self.dest in parsed and parsed[self.dest] != values:
            self._on_second_value()
        _store(namespace, self.dest, values)

    def _on_second_value(self) -> None:
        raise ArgumentError(self, "takes one value, but was given more than once")

    def read(self, value: Any) -> Any:
        """Read a Python value."""
        if self.nargs in {"*", "+"}:
            return [self._read_one(element) for element in _as_list(value)]
        if isinstance(value, list | tuple | set):
            if len(value) != 1:
                raise ArgumentTypeError(f"takes one value, not {short_repr(value)}")
            (value,) = value
        return self._read_one(value)

    def _read_one(self, value: Any) -> Any:
        value = _as_text(value)
        if isinstance(value, str) and callable(self.type):
            value = self.type(value)
        if self.choices is not None and value not in self.choices:
            raise ArgumentTypeError(f"must be one of {', '.join(map(str, self.choices))}")
        return value


class Overridable(Single):
    """Keeps the last value and warns, for start scripts that put defaults before ``"$@"``."""

    def _on_second_value(self) -> None:
        flag = self.option_strings[0]
        sys.stderr.write(f"Warning: {flag} was given more than once. The last value counts.\n")


class Many(Action):
    """Collects a list from repeated flags and comma-separated values, without duplicates.

    Args:
        type: reads one item.
        split: False if an item may contain a comma.
        may_be_empty: accept an empty list from Python. As a filter, it would match all jobs.
        may_be_blank: accept blank text as an item, because the command skips it.
    """

    def __init__(
        self,
        *args: Any,
        type: Any = None,
        split: bool = True,
        may_be_empty: bool = False,
        may_be_blank: bool = False,
        **kwargs: Any,
    ) -> None:
        super().__init__(*args, **{"default": [], **kwargs})
        self._read_item = type
        self._splits = split
        self._may_be_empty = may_be_empty or self.nargs == "*"
        self._may_be_blank = may_be_blank
        # Otherwise Python 3.11 makes call_command fail on the keyword, as in id=[7, 8].
        self.required = self.required and self.nargs != "*"
        if self.choices:
            self.choices = _ItemChoices(self.choices)

    def __call__(
        self, parser: ArgumentParser, namespace: Namespace, values: Any, _flag: str | None = None
    ) -> None:
        earlier = vars(namespace).get(_PARSED, {}).get(self.dest, [])
        try:
            new_values = self.read(values)
        except _VALUE_ERRORS as error:
            raise ArgumentError(self, str(error)) from None
        added = [value for value in new_values if value not in earlier]
        _store(namespace, self.dest, earlier + added)

    def read(self, value: Any) -> list[Any]:
        """Read text, a Python value, or several of them."""
        values: list[Any] = []
        for element in map(_as_text, _as_list(value)):
            if not isinstance(element, str):
                values.append(self._read_item(element) if self._read_item else element)
            elif not (element.strip(", ") or self._may_be_blank):
                # Such as an unset shell variable. Without the filter, all jobs would match.
                raise ArgumentTypeError(f"needs a value, not {element!r}")
            else:
                values += map(self._read_text, self._split(element))
        if not (values or self._may_be_empty):
            raise ArgumentTypeError(f"needs a value, not {short_repr(value)}")
        # Remove duplicates without a set, because a value may be a dict.
        return [parsed for index, parsed in enumerate(values) if parsed not in values[:index]]

    def _split(self, text: str) -> list[str]:
        return parse_list(text) if self._splits else [text]

    def _read_text(self, text: str) -> Any:
        if self.choices:
            text = text.lower()
            # Convert them to a list, because ``_ItemChoices`` claims to contain everything.
            choices = list(self.choices)
            if text not in choices:
                raise ArgumentTypeError(f"{text!r} is unknown. {suggest(text, choices)}")
        return self._read_item(text) if self._read_item else text


class Ids(Many):
    """Collects job ids in any of the forms that people paste."""

    def read(self, value: Any) -> list[Any]:
        # Joined, because a shell splits "job 1317" into two arguments.
        ids = parse_ids(" ".join(str(_as_text(element)) for element in _as_list(value)))
        if not (ids or self._may_be_empty):
            raise ArgumentTypeError(f"needs a job id, not {short_repr(value)}")
        return ids


class _ItemChoices(tuple[str, ...]):
    """The choices of a ``Many`` option, which accept everything when argparse checks them.

    argparse would reject "dead,cancelled" as a whole. So ``Many`` checks each item itself, and
    argparse uses the choices only for the help text.
    """

    __slots__ = ()

    def __contains__(self, _value: object) -> bool:
        return True


def own_actions(parser: ArgumentParser) -> list[Action]:
    """Return a command's arguments, without those that Django adds to every command."""
    common = {action.dest for action in BaseCommand().create_parser("", "")._actions}
    return [action for action in parser._actions if action.dest not in common]


def detect_repeated_options(parser: ArgumentParser, single: type[Single]) -> None:
    """Change a command's plain arguments to the action ``single``, which notices repeats."""
    # The class of argparse's default action, which has no public name.
    plain = type(ArgumentParser().add_argument("plain"))
    for action in own_actions(parser):
        if type(action) is plain:
            action.__class__ = single


def read_keywords(parser: ArgumentParser, options: dict[str, Any]) -> dict[str, Any]:
    """Return the options, with the keyword arguments of ``call_command`` converted and checked.

    Raises:
        CommandError: a value is invalid.
    """
    parsed = options.get(_PARSED, {})
    converted = {}
    for action in own_actions(parser):
        value = options.get(action.dest)
        try:
            if value is None:
                converted[action.dest] = action.default
            elif action.nargs == 0 and isinstance(value, str):
                converted[action.dest] = parse_boolean(value)
            elif isinstance(action, Single | Many):
                # Leave a value alone if argparse has already converted it, or it is the default.
                is_read = value is parsed.get(action.dest) or value is action.default
                converted[action.dest] = value if is_read else action.read(value)
        except _VALUE_ERRORS as error:
            raise CommandError(f"Error: {ArgumentError(action, str(error))}") from None
    return options | converted


def _store(namespace: Namespace, dest: str, value: Any) -> None:
    """Set an option, and note that argparse has read its value."""
    setattr(namespace, dest, value)
    vars(namespace).setdefault(_PARSED, {})[dest] = value


def _as_list(value: Any) -> Sequence[Any]:
    is_list = isinstance(value, Iterable) and not isinstance(value, str | Mapping)
    return list(value) if is_list else [value]


def _as_text(value: Any) -> Any:
    """Return a Python value as it would be typed, or unchanged if it has no such form."""
    if isinstance(value, Job) or is_task(value):
        return name_of_job(value, TypeError)
    if is_task_result(value):
        return str(parse_id(value))
    if isinstance(value, EnqueuedJob | ActiveJob | CompletedJob):
        return str(value.id)
    if isinstance(value, timedelta):
        return f"{value.total_seconds():f}s"
    if isinstance(value, date):
        return value.isoformat()
    return str(value) if isinstance(value, Number | str) else value
