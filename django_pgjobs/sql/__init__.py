"""SQL statements: one file each, in folders by purpose, and their loader.

A file holds a header of comment lines and exactly one statement. The header says
what the statement promises, comments between its parts say why they are as they are;
``tests/lint/test_sql.py`` checks the form.
"""

from __future__ import annotations

import re
from functools import cache
from importlib.resources import files
from typing import Final

from .expansion import FOLDER, expand

#: The functions that fail on a standby, or would have their effect on the wrong server.
_NEEDS_PRIMARY: Final = re.compile(
    r"\b(nextval|setval|set_config|pg_notify|pg_\w*advisory\w+|pgjobs_advance_\w+)\("
)
_LOOKS_LIKE_WRITE: Final = re.compile(r"\b(INSERT|UPDATE|DELETE)\b")


def statement_names() -> list[str]:
    """Return the names of all statements, such as ``claim/claim_jobs``."""
    root = files(__name__)
    return sorted(
        f"{folder.name}/{file.name.removesuffix('.sql')}"
        for folder in root.iterdir()
        if folder.is_dir() and folder.name != FOLDER
        for file in folder.iterdir()
        if file.name.endswith(".sql")
    )


@cache
def read_all() -> None:
    """Read every statement, for a process that lives long.

    By the time that one is first needed, a deploy may have replaced or removed the files, or the
    process may be out of file descriptors.
    """
    for name in statement_names():
        statement(name)


@cache
def statement(name: str) -> str:
    """Return the statement ``name``, such as ``claim/claim_jobs``.

    Fragments are written out, and comments are dropped. The name is put in front as a
    comment, so that the statement can be recognized in ``pg_stat_activity``.

    Raises:
        FileNotFoundError: there is no such statement.
    """
    source = files(__name__).joinpath(f"{name}.sql").read_text(encoding="utf-8")
    return f"/* pgjobs {name.rpartition('/')[2]} */ {_marked_if_write(expand(source))}"


def _marked_if_write(text: str) -> str:
    """Keep a read/write-splitting proxy from sending a SELECT with side effects to a standby.

    It sees a locking clause, in a part that PostgreSQL never runs. The statement itself can't have
    that clause if it aggregates or reads a sequence.
    """
    if _LOOKS_LIKE_WRITE.search(text) or not _NEEDS_PRIMARY.search(text):
        return text
    mark = "on_primary AS (SELECT FOR UPDATE)"
    if start := re.match(r"WITH (RECURSIVE )?", text):
        return f"{start[0]}{mark}, {text[start.end() :]}"
    return f"WITH {mark} {text}"
