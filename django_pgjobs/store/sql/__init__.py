"""The loader of SQL statements, and the fragments that they share.

``store/mail.sql`` holds the statements of ``store/mail.py``, separated by two blank lines. Each
has a header of comment lines that gives its name and says what it promises.
``tests/lint/test_sql.py`` checks the form.
"""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

from .expansion import FOLDER, expand, fragments

STORE: Final = Path(__file__).parent.parent
SEPARATOR: Final = "\n\n\n"

#: The functions that fail on a standby, or would have their effect on the wrong server.
_NEEDS_PRIMARY: Final = re.compile(
    r"\b(nextval|setval|set_config|pg_notify|pg_\w*advisory\w+|pgjobs_advance_\w+)\("
)
_LOOKS_LIKE_WRITE: Final = re.compile(r"\b(INSERT|UPDATE|DELETE)\b")


class Source(NamedTuple):
    """A statement with its header and comments, and the file that holds it."""

    path: Path
    text: str


def read_sources(store: Path = STORE) -> dict[str, Source]:
    """Read the statements in a folder and below it, by name."""
    by_name: dict[str, Source] = {}
    for path in store.rglob("*.sql"):
        if path.parent.name == FOLDER:
            continue
        for text in path.read_text(encoding="utf-8").rstrip("\n").split(SEPARATOR):
            name = text[: text.index(":")].removeprefix("-- ")
            if name in by_name:
                raise ValueError(f"Two SQL statements are named {name!r}. Rename one of them.")
            by_name[name] = Source(path, text)
    return by_name


@cache
def sources() -> dict[str, Source]:
    """Return all statements as they are written, by name."""
    return read_sources()


def statement_names() -> list[str]:
    """Return the names of all statements, such as ``claim/claim_jobs``."""
    return sorted(sources())


def read_all() -> None:
    """Read every file, for a process that lives long.

    By the time that a statement is first needed, a deploy may have replaced or removed the files,
    or the process may be out of file descriptors.
    """
    sources()
    fragments()


@cache
def statement(name: str) -> str:
    """Return the statement ``name``, such as ``claim/claim_jobs``.

    Fragments are written out, and comments are dropped. The name is put in front as a
    comment, so that the statement can be recognized in ``pg_stat_activity``.

    Raises:
        KeyError: there is no such statement.
    """
    text = expand(sources()[name].text)
    return f"/* pgjobs {name.rpartition('/')[2]} */ {_marked_if_write(text)}"


def _marked_if_write(text: str) -> str:
    """Keep a read/write-splitting proxy from sending a SELECT with side effects to a standby.

    This adds a CTE with a locking clause, which the proxy sees but PostgreSQL never runs. The
    statement itself can't have that clause if it aggregates or reads a sequence.
    """
    if _LOOKS_LIKE_WRITE.search(text) or not _NEEDS_PRIMARY.search(text):
        return text
    mark = "on_primary AS (SELECT FOR UPDATE)"
    if start := re.match(r"WITH (RECURSIVE )?", text):
        return f"{start[0]}{mark}, {text[start.end() :]}"
    return f"WITH {mark} {text}"
