"""Argument types and options that several commands share."""

from __future__ import annotations

import re
from argparse import ArgumentParser, ArgumentTypeError
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from datetime import datetime, timedelta
from math import inf
from typing import Any

from django.core.management.base import CommandError

from ..operations.tenant_names import AmbiguousName, find_tenant_id
from ..operations.typed_tenants import TEXT_PREFIX, read_tenant
from ..parsing import (
    ParseError,
    parse_datetime,
    parse_decimal,
    parse_duration,
    parse_integer,
    parse_size,
)
from ..parsing.tenants import plain_tenant
from .options import Ids, Many


class Tenants(Many):
    """Collects tenants. Text that is a tenant's whole name isn't split at its commas."""

    def read(self, value: Any) -> list[Any]:
        if isinstance(value, bool):
            # Converted to text, True or False would be looked up as a tenant's key.
            raise ArgumentTypeError(f"needs a tenant, not {value}")
        return super().read(value)

    def _split(self, text: str) -> list[str]:
        """Split a list of tenants at its commas, unless the whole text is one tenant's name."""
        parts = super()._split(text)
        if parts == [text]:
            return parts
        if all(find_tenant_id(part) is not None for part in parts):
            # Every part is an id or a UUID.
            return parts
        if text.startswith(TEXT_PREFIX):
            # Always split a list of string keys. As a whole, "text:a,text:b" would be read as the
            # key of one new tenant.
            return parts
        try:
            # If the whole text names a tenant, pass on its id, written as in "#42".
            return [f"#{read_tenant(text)}"]
        except AmbiguousName:
            raise
        except ParseError:
            return parts


def add_reason_option(parser: ArgumentParser) -> None:
    """Add ``--reason``."""
    parser.add_argument("--reason", default="", help="A reason to record in the audit log.")


def add_ids_argument(parser: ArgumentParser, text: str, *, nargs: str = "+") -> None:
    """Add job ids as positional arguments."""
    parser.add_argument("id", action=Ids, nargs=nargs, help=text)


def add_job_filter_options(parser: ArgumentParser) -> None:
    """Add ``--job``, ``--queue`` and ``--tenant``."""
    add_job_option(parser, "Only jobs with these names.")
    parser.add_argument("--queue", action=Many, help="Only jobs in these queues.")
    parser.add_argument(
        "--tenant",
        action=Tenants,
        type=tenant,
        help="Tenant ids (0 for none), UUIDs, names or keys.",
    )


def add_job_option(parser: ArgumentParser, text: str) -> None:
    """Add ``--job``. A name may contain a comma, so ``resolve_jobs`` splits lists later."""
    parser.add_argument(
        "--job", action=Many, split=False, help=f"{text} The last part of a name is enough."
    )


def add_period_options(parser: ArgumentParser, event: str) -> None:
    """Add ``--since`` and ``--until``, which apply to an event such as "enqueued"."""
    for flag, word in (("--since", "since"), ("--until", "before")):
        parser.add_argument(
            flag,
            type=past,
            metavar="TIME",
            help=f"Only jobs {event} {word} this time, such as 2026-02-28T03:00 or 1h (ago).",
        )


def check_period(options: dict[str, Any]) -> None:
    """Raise CommandError if no time lies between ``--since`` and ``--until``."""
    since = options.get("since")
    until = options.get("until")
    if since and until and since > until:
        raise CommandError(
            f"--since ({since:%Y-%m-%d %H:%M %Z}) is later than --until "
            f"({until:%Y-%m-%d %H:%M %Z}), so no job can match. Swap them."
        )


@contextmanager
def _as_argument_error(requirement: str = "") -> Iterator[None]:
    """Report why a value can't be read. For a ValueError, argparse says only "invalid value"."""
    try:
        yield
    except ParseError as error:
        raise ArgumentTypeError(f"{error} {requirement}".rstrip()) from None


def tenant(value: object) -> int:
    """Parse a tenant's id, UUID, name or string. ``call_command`` may also pass an instance."""
    text = value if isinstance(value, str) else str(plain_tenant(value))
    # Refuse the "042" that is left when "1,042" is split at its comma.
    if re.fullmatch(r"0\d\d", text):
        raise ArgumentTypeError(f"{text!r} is no tenant id. Leave out thousands separators.")
    with _as_argument_error():
        return read_tenant(text)


def integer(text: str) -> int:
    """Parse an integer."""
    with _as_argument_error():
        return parse_integer(text)


def integer_or_none(text: str) -> int | str:
    """Parse an integer or "none", which stays text because None means that it wasn't given."""
    return "none" if text.strip().lower() == "none" else integer(text)


def read_numbers(options: dict[str, Any], names: Iterable[str]) -> dict[str, int | None]:
    """Return those of some ``integer_or_none`` options that were given."""
    given = {name: options[name] for name in names if options[name] is not None}
    return {name: None if value == "none" else value for name, value in given.items()}


def positive(text: str) -> int:
    """Parse a positive integer."""
    number = integer(text)
    if number < 1:
        raise ArgumentTypeError(f"must be an integer of at least 1, not {text!r}")
    if number >= 2**31:
        raise ArgumentTypeError(f"{text} is too large")
    return number


def byte_size(text: str) -> int:
    """Parse a positive number of bytes, or a size with a unit."""
    with _as_argument_error():
        return positive(str(parse_size(text)))


def above_zero(text: str) -> float:
    """Parse a number greater than zero."""
    with _as_argument_error("It must be above 0."):
        number = float(parse_decimal(text))
    if not 0 < number < inf:
        raise ArgumentTypeError(f"must be a number above 0, not {text!r}")
    return number


def zero_or_more(text: str) -> float:
    """Parse a non-negative number."""
    with _as_argument_error("It must be at least 0."):
        number = float(parse_decimal(text))
    if not 0 <= number < inf:
        raise ArgumentTypeError(f"must be a number of at least 0, not {text!r}")
    return number


def in_seconds(text: str) -> float:
    """Parse a positive duration into seconds."""
    with _as_argument_error():
        duration = parse_duration(text)
    if duration <= timedelta(0):
        raise ArgumentTypeError(f"must be a duration above 0, not {text!r}")
    return duration.total_seconds()


def past(text: str) -> datetime:
    """Parse a date and time, or a duration before now."""
    with _as_argument_error():
        return parse_datetime(text, direction="past")


def future(text: str) -> datetime:
    """Parse a date and time, or a duration after now."""
    with _as_argument_error():
        return parse_datetime(text, direction="future")
