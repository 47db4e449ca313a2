"""The SQL that creates today's schema, read from ``schema/``, and the names of its objects.

A file in ``schema/functions/`` may use fragments. It writes ``%%`` or ``%`` for a percent sign.
If its function's name ends in ``{hash}``, that is a cached plan, and it may also have:

``{gates/assign_positions ids=ARRAY[_id]}``
    A statement, with expressions for any of its parameters.
``{parameters}``
    ``_now``, which replaces ``statement_timestamp()`` so that tests can freeze it, and a parameter
    for each placeholder, in the order of their first use.
"""

from __future__ import annotations

import re
import textwrap
from collections.abc import Collection
from functools import cache
from graphlib import TopologicalSorter
from hashlib import sha256
from pathlib import Path
from typing import Final

from .connections.placeholders import numbered
from .sql import sources, statement
from .sql.expansion import expand
from .sql.plans import OWN_SETTINGS, PLANNED, PLANNED_FOR_DJANGO, function_name, parameter_types

FOLDER: Final = Path(__file__).parent.parent / "schema"

#: Matches the name of a cached plan of any release. The two inserts may have no hash.
CACHED_PLAN_NAME: Final = "^pgjobs_(plan_[a-z_]+_[0-9a-f]{8}|insert_(plain_)?job(_[0-9a-f]{8})?)$"

#: Only migrate and maintenance call these.
_OWNER_FUNCTIONS: Final = ("pgjobs_advance_sequence", "pgjobs_advance_sequences")

_INCLUDE: Final = re.compile(r"( *)\{(\w+/\w+)(.*?)\}")
_PLACEHOLDER: Final = re.compile(r"%\((\w+)\)s::(\w+(?:\[\])?)")

_PLAN: Final = """\
CREATE FUNCTION {function}({parameters})
RETURNS {result}
LANGUAGE plpgsql{settings} AS $$
#variable_conflict use_column
BEGIN
{body};
END
$$;"""


def read_ddl() -> str:
    """Return the script that creates everything in an empty database."""
    return "\n\n".join([*list_scripts(), *read_cached_plans().values()])


def list_scripts() -> list[str]:
    """Return the SQL of all objects but the cached plans, in an order that works."""
    tables = _read_tables()
    # Tables call some functions, and other functions need tables.
    called = [text for name, text in read_functions().items() if f"{name}(" in tables]
    others = [text for text in read_functions().values() if text not in called]
    return [_read("types.sql"), *called, tables, *others, _read("setup.sql")]


def created_names(*texts: str, kinds: Collection[str] = ("TABLE", "SEQUENCE", "TYPE")) -> set[str]:
    """Return the names of the objects that some SQL creates; by default, ``schema/``."""
    if not texts:
        texts = (read_ddl(),) if "FUNCTION" in kinds else (_read("types.sql"), _read_tables())
    pattern = rf"^CREATE (?:UNLOGGED )?(?:{'|'.join(kinds)}) (\w+)"
    return set(re.findall(pattern, "\n".join(texts), re.MULTILINE))


def callable_functions() -> list[str]:
    """Return the functions that roles need to call, apart from the cached plans."""
    return sorted(
        name
        for name, text in read_functions().items()
        if name not in _OWNER_FUNCTIONS and not re.search(r"\bRETURNS trigger\b", text)
    )


@cache
def read_functions() -> dict[str, str]:
    """Return the definition of each function with a fixed name, after those that it calls."""
    texts = {name: _write_out(text) for name, text in _read_files(has_hash=False).items()}
    calls = {
        name: [other for other in texts if other != name and f"{other}(" in text]
        for name, text in texts.items()
    }
    return {name: texts[name] for name in TopologicalSorter(calls).static_order()}


@cache
def read_cached_plans() -> dict[str, str]:
    """Return the definition of each function whose name has a hash of its text."""
    files = _read_files(has_hash=True).items()
    inserts = dict(_fill_in_hash(name, _write_out(text)) for name, text in files)
    planned = {**PLANNED, **PLANNED_FOR_DJANGO}
    return inserts | {function_name(name): _define_plan(name, planned[name]) for name in planned}


def _read(name: str) -> str:
    return (FOLDER / name).read_text(encoding="utf-8")


@cache
def _read_tables() -> str:
    paths = sorted(FOLDER.glob("tables/*.sql"))
    return "\n".join(path.read_text(encoding="utf-8") for path in paths)


def _read_files(*, has_hash: bool) -> dict[str, str]:
    paths = sorted(FOLDER.glob("functions/*.sql"))
    texts = {path.stem: path.read_text(encoding="utf-8") for path in paths}
    return {name: text for name, text in texts.items() if ("{hash}" in text) == has_hash}


def _write_out(text: str) -> str:
    return _INCLUDE.sub(_include, expand(text)).replace("%%", "%")


def _include(use: re.Match[str]) -> str:
    indentation, name, arguments = use.groups()
    given = dict(re.findall(r"(\w+)=(\S+)", arguments))
    text = expand(sources()[name].text)
    text = _PLACEHOLDER.sub(lambda found: given.get(found[1], found[0]), text)
    return textwrap.indent(text, indentation)


def _fill_in_hash(name: str, text: str) -> tuple[str, str]:
    """Return the full name and the definition of a function that has ``{hash}`` in its name."""
    placeholders = dict(_PLACEHOLDER.findall(text))
    parameters = ["_now timestamptz", *(f"_{key} {kind}" for key, kind in placeholders.items())]
    text = _PLACEHOLDER.sub(r"_\1", text).replace("statement_timestamp()", "_now")
    text = text.replace("{parameters}", ", ".join(parameters))
    digest = sha256(text.encode()).hexdigest()[:8]
    return f"{name}_{digest}", text.replace("{hash}", digest)


def _define_plan(name: str, columns: str | None) -> str:
    text, _ = numbered(statement(name))
    body = text.decode().partition("*/")[2].strip()
    return _PLAN.format(
        function=function_name(name),
        parameters=", ".join(parameter_types(name).values()),
        result=f"TABLE ({columns})" if columns else "void",
        settings=OWN_SETTINGS.get(name, ""),
        body=f"RETURN QUERY {body}" if columns else body,
    )
