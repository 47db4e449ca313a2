"""SQL statements: one file each, in folders by purpose, and their loader.

A file holds a header of comment lines and exactly one statement. The header says
what the statement promises, comments between its parts say why they are as they are;
``tests/lint/test_sql.py`` checks the form.
"""

from __future__ import annotations

from functools import cache
from importlib.resources import files

from .expansion import FOLDER, expand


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
    return f"/* pgjobs {name.rpartition('/')[2]} */ {expand(source)}"
