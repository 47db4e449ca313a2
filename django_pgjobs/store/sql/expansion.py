"""Expansion of SQL fragments: the rules and column lists that several statements share.

A file in ``fragments/`` holds the fragments of one subject, separated by blank lines. The first
comment line of each gives its name and parameters::

    -- runs_once(job): whether a job may start only once.
    (@job.max_attempts = 1)

A statement or another fragment uses it as ``@runs_once(jobs_active)``. The expansion is
textual, so the planner sees the same statement as if it had been written out.

``schema/job_columns.py`` names the lists of columns that are copied together, such as ``KEPT`` and
``ENQUEUED``. It calls each list a ``CopyPath``. A statement uses one like ``*``::

    @KEPT                       id, job_name, …
    job.@KEPT                   job.id, job.job_name, …
    job.@KEPT EXCLUDE (id)      job.job_name, …
    @ENQUEUED_PARAMETERS        %(job_name)s::text, …
    @ENQUEUED_ARRAYS            %(job_name_array)s::text[], …

A line with ``@PART`` is repeated for each table that ``schema/job_data.py`` lists as a ``PART``.
Any other ``@NAME`` in capitals is one of the constants in ``_CONSTANTS``.
"""

from __future__ import annotations

import json
import pathlib
import re
from collections.abc import Iterable
from functools import cache
from typing import Final, NamedTuple

from ...schema.gate_names import PREFIXES
from ...schema.job_columns import ENQUEUED, FIRED, CopyPath, carried_columns
from ...schema.job_data import ERASED_RESULT, FIELD_NAME, PART, locations_by_kind
from ...schema.mail_names import BULK_EMAIL_JOB, EMAIL_JOB
from ...states import SETTLE, SUSPECT_AFTER, EndReason

FOLDER: Final = "fragments"

#: The first line of a fragment: ``-- name(parameters): ``.
_SIGNATURE: Final = re.compile(r"-- (\w+)\((.*?)\): ")
#: The start of a fragment's use: ``@name(``.
_USE: Final = re.compile(r"@(\w+)\(")
#: A parameter or a constant: ``@name`` without a parenthesis.
_PARAMETER: Final = re.compile(r"@(\w+)\b(?!\()")
#: The brackets and commas that delimit arguments. Strings match too, so that they are skipped.
_PUNCTUATION: Final = re.compile(r"'[^']*'|[][(),]")
_PART_LINE: Final = re.compile(r"^.*@PART\b.*\)", re.M)
#: A column list such as ``job.@KEPT EXCLUDE (id)``. The groups are ``job.``, the path and ``id``.
_COLUMN_LIST: Final = re.compile(
    rf"(@?\b\w+\.|\(\w+\)\.)?@({'|'.join(CopyPath.__members__)})\b(?: EXCLUDE \((.*?)\))?"
)


def _parameters(path: CopyPath) -> str:
    return ", ".join(f"%({column.field})s::{column.type}" for column in carried_columns(path))


def _arrays(path: CopyPath) -> str:
    return ", ".join(
        f"%({column.field}_array)s::{column.type}[]" for column in carried_columns(path)
    )


_CONSTANTS: Final = {
    "ENQUEUED_PARAMETERS": _parameters(ENQUEUED),
    "ENQUEUED_ARRAYS": _arrays(ENQUEUED),
    "FIRED_ARRAYS": _arrays(FIRED),
    "ERASED_RESULT": f"'{json.dumps(ERASED_RESULT)}'::jsonb",
    "FIELD_NAME": f"'^{FIELD_NAME}$'",
    "EMAIL_JOB": f"'{EMAIL_JOB}'",
    "BULK_EMAIL_JOB": f"'{BULK_EMAIL_JOB}'",
    "SETTLE": f"'{SETTLE}'",
    "SUSPECT_AFTER": str(SUSPECT_AFTER),
    **{f"{kind}_GATE": f"'{prefix}'" for kind, prefix in PREFIXES.items()},
    **{f"{reason.name}_END": f"'{reason}'" for reason in EndReason},
}


class Fragment(NamedTuple):
    """A piece of SQL, with the names that stand for its arguments."""

    parameters: list[str]
    body: str


@cache
def fragments() -> dict[str, Fragment]:
    """Return all fragments by name."""
    paths = pathlib.Path(__file__).with_name(FOLDER).glob("*.sql")
    return parse_fragments(path.read_text(encoding="utf-8") for path in paths)


def parse_fragments(sources: Iterable[str]) -> dict[str, Fragment]:
    """Return the fragments in the texts of some files, by name."""
    by_name: dict[str, Fragment] = {}
    for block in (block for source in sources for block in source.split("\n\n")):
        if signature := _SIGNATURE.match(block):
            name, parameters = signature.groups()
            if name in by_name:
                raise ValueError(f"Two SQL fragments are named {name!r}. Rename one of them.")
            by_name[name] = Fragment(re.findall(r"\w+", parameters), block)
    return by_name


def expand(source: str, **arguments: str) -> str:
    """Return SQL without its comments, and with its fragments written out."""
    values = _CONSTANTS | arguments
    lines = [line for line in source.splitlines() if not line.lstrip().startswith("--")]
    # First replace what needs no arguments: column lists, @PART lines, parameters and constants.
    text = _COLUMN_LIST.sub(_list_columns, "\n".join(lines).strip())
    text = _PART_LINE.sub(_repeat_for_parts, text)
    text = _PARAMETER.sub(lambda name: values[name[1]], text)
    # Then replace each @fragment(…) by its expanded body, indented like the line that uses it.
    while use := _USE.search(text):
        parameters, body = fragments()[use[1]]
        use_arguments, end = _read_arguments(text, use.end())
        body = expand(body, **dict(zip(parameters, use_arguments, strict=True)))
        line = text[: use.start()].rpartition("\n")[2]
        indentation = line.removesuffix(line.lstrip())
        text = text[: use.start()] + body.replace("\n", f"\n{indentation}") + text[end:]
    return text


def _repeat_for_parts(line: re.Match[str]) -> str:
    return ",\n".join(line[0].replace("@PART", place.table) for place in locations_by_kind(PART))


def _list_columns(use: re.Match[str]) -> str:
    """Return the column names that a match of ``_COLUMN_LIST`` stands for."""
    row, path, excluded = use.groups(default="")
    names = [column.name for column in carried_columns(CopyPath[path])]
    for name in re.findall(r"\w+", excluded):
        names.remove(name)
    return ", ".join(row + name for name in names)


def _read_arguments(text: str, start: int) -> tuple[list[str], int]:
    """Return the arguments that begin at ``start``, and the position after their ``)``."""
    arguments: list[str] = []
    depth = 0
    for mark in _PUNCTUATION.finditer(text, start):
        if depth == 0 and mark[0] in {",", ")"}:
            arguments.append(text[start : mark.start()].strip())
            start = mark.end()
            if mark[0] == ")":
                return list(filter(None, arguments)), start
        if mark[0] in {"(", "["}:
            depth += 1
        elif mark[0] in {")", "]"}:
            depth -= 1
    raise ValueError(f"A fragment's arguments are not closed: {text[start:]}")
