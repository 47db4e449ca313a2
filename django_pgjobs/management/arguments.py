"""Argument types of the commands: positive numbers, times."""

from __future__ import annotations

from argparse import ArgumentTypeError
from datetime import datetime
from math import inf, nan

from django.utils import timezone
from django.utils.dateparse import parse_datetime


def positive(text: str, *, below: int = 2**31) -> int:
    """Return a whole number of at least 1."""
    if not (text.isascii() and text.isdigit() and int(text) >= 1):
        raise ArgumentTypeError(f"must be a whole number of at least 1, not {text!r}")
    if int(text) >= below:
        raise ArgumentTypeError(f"{text} is too large")
    return int(text)


def identifier(text: str) -> int:
    """Return the id of a job, which is a bigint."""
    return positive(text, below=2**63)


def above_zero(text: str) -> float:
    """Return a number above zero."""
    if not 0 < _number(text) < inf:
        raise ArgumentTypeError(f"must be a number above 0, not {text!r}")
    return float(text)


def zero_or_more(text: str) -> float:
    """Return a number that is not negative."""
    if not 0 <= _number(text) < inf:
        raise ArgumentTypeError(f"must be a number of at least 0, not {text!r}")
    return float(text)


def _number(text: str) -> float:
    try:
        return float(text)
    except ValueError:
        return nan


def instant(text: str) -> datetime:
    """Return a date with a time; without an offset it is in the project's time zone."""
    try:
        value = parse_datetime(text)
    except ValueError:
        value = None
    if value is None:
        raise ArgumentTypeError(f"must be a date with a time, 2026-02-28T03:00, not {text!r}")
    return value if timezone.is_aware(value) else timezone.make_aware(value)
