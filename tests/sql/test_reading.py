"""The loader of statements: when it reads their files."""

from __future__ import annotations

import subprocess
import sys

import pytest

from django_pgjobs.store import sql

PROGRAM = """
from pathlib import Path
from django_pgjobs.store import sql

sql.read_all()
Path.open = Path.read_text = None
print(len([sql.statement(name) for name in {names}]))
"""


@pytest.mark.slow
def test_who_has_read_all_needs_no_file_any_more():
    names = sql.statement_names()

    process = subprocess.run(
        [sys.executable, "-c", PROGRAM.format(names=names)],
        capture_output=True,
        text=True,
        check=True,
    )

    assert int(process.stdout) == len(names) > 50


def test_two_statements_cannot_have_the_same_name(tmp_path):
    (tmp_path / "one.sql").write_text("-- a/b: first.\nSELECT 1\n\n\n-- a/c: other.\nSELECT 2\n")
    assert sql.read_sources(tmp_path)["a/c"].text == "-- a/c: other.\nSELECT 2"
    (tmp_path / "two.sql").write_text("-- a/b: second.\nSELECT 3\n")

    with pytest.raises(ValueError, match="a/b"):
        sql.read_sources(tmp_path)
