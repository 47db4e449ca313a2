"""Argument types and options that several commands share."""

from __future__ import annotations

from argparse import ArgumentParser, ArgumentTypeError
from datetime import datetime
from math import inf, nan

from django.utils import timezone
from django.utils.dateparse import parse_datetime


def add_reason_option(parser: ArgumentParser) -> None:
    """Add ``--reason``."""
    parser.add_argument("--reason", default="", help="A reason to record in the audit log.")


def add_job_filter_options(parser: ArgumentParser) -> None:
    """Add ``--job``, ``--queue`` and ``--tenant``."""
    parser.add_argument("--job", help="Only jobs with this name.")
    parser.add_argument("--queue", help="Only jobs in this queue.")
    parser.add_argument("--tenant", type=int, help="Only jobs of this tenant; 0 means no tenant.")


def positive(text: str, *, below: int = 2**31) -> int:
    """Parse a positive integer."""
    if not (text.isascii() and text.isdigit() and int(text) >= 1):
        raise ArgumentTypeError(f"must be an integer of at least 1, not {text!r}")
    if int(text) >= below:
        raise ArgumentTypeError(f"{text} is too large")
    return int(text)


def identifier(text: str) -> int:
    """Parse a job id, which is a bigint."""
    return positive(text, below=2**63)


def above_zero(text: str) -> float:
    """Parse a number greater than zero."""
    if not 0 < _number(text) < inf:
        raise ArgumentTypeError(f"must be a number above 0, not {text!r}")
    return float(text)


def zero_or_more(text: str) -> float:
    """Parse a non-negative number."""
    if not 0 <= _number(text) < inf:
        raise ArgumentTypeError(f"must be a number of at least 0, not {text!r}")
    return float(text)


def _number(text: str) -> float:
    try:
        return float(text)
    except ValueError:
        return nan


def instant(text: str) -> datetime:
    """Parse a date and time. Without a UTC offset, it is in the project's time zone."""
    try:
        value = parse_datetime(text)
    except ValueError:
        value = None
    if value is None:
        raise ArgumentTypeError(f"must be a date and time such as 2026-02-28T03:00, not {text!r}")
    return value if timezone.is_aware(value) else timezone.make_aware(value)
