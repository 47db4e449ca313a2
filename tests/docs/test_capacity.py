"""The calculator agrees with the measurements and the example of the page on capacity."""

from __future__ import annotations

import json
import re

import pytest
from django.core.management import CommandError, call_command

from .blocks import DOCS

PAGE = (DOCS / "internals" / "benchmarks.md").read_text(encoding="utf-8")


@pytest.mark.parametrize(
    ("row", "option"),
    [
        ("100 bytes", "--size=100"),
        ("1,000 bytes", "--size=1000"),
        ("10,000 bytes", "--size=10000"),
        ("fails once", "--retries=1"),
    ],
)
def test_an_estimate_is_near_to_what_was_measured(row, option, capsys):
    (cells,) = re.findall(rf"^\| {row}[^|]*\|(.+)\|$", PAGE, re.MULTILINE)
    rows, wal, _, history = map(float, cells.replace(",", "").split("|"))

    call_command("pgjobs_capacity", "1", "--seconds=0.001", option, "--json")

    answer = json.loads(capsys.readouterr().out)
    assert (
        answer["rows_per_second"],
        answer["wal_bytes_per_second"],
        answer["history_bytes_per_day"] / 86_400,
    ) == pytest.approx((rows, wal, history), rel=0.15)


def test_the_example_is_what_the_command_prints(capsys, settings):
    settings.PGJOBS = {}
    ((command, printed),) = re.findall(r"\$ python manage.py (.+)\n([^`]+)```", PAGE)

    call_command(*command.split())

    assert capsys.readouterr().out.split() == printed.split()


def test_a_history_without_retention_has_no_total(capsys, settings):
    settings.PGJOBS = {"HISTORY_RETENTION": None}

    call_command("pgjobs_capacity", "1", "--retries=0")

    assert "a day, kept for ever" in capsys.readouterr().out


@pytest.mark.parametrize("retries", ["-1", "nan", "inf", "many"])
def test_what_is_no_count_is_refused(retries):
    with pytest.raises(CommandError, match="at least 0"):
        call_command("pgjobs_capacity", "1", f"--retries={retries}")
