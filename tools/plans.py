"""Write the migration that ships the database functions which have changed since the last release.

    make plans

The functions come from ``schema/functions/`` and from the statements in ``store/sql/plans.py``.
One with a fixed name is replaced in place. The others have a hash of their text in their name, and
those of earlier releases stay, because their processes keep running during a deploy.

There is at most one generated migration that is not released. It is always the last, and each run
replaces it.

A file in ``schema/functions/`` may use fragments. It writes ``%%`` or ``%`` for a percent sign.
If its name ends in ``{hash}``, it may also have:

``{gates/assign_positions ids=ARRAY[_id]}``
    A statement, with expressions for any of its parameters.
``{parameters}``
    ``_now``, which replaces ``statement_timestamp()`` so that tests can freeze it, and a parameter
    for each placeholder. The statements that call the function are rewritten to pass them.
"""

from __future__ import annotations

import re
import textwrap
import tomllib
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from graphlib import TopologicalSorter
from hashlib import sha256
from pathlib import Path
from typing import Any, Final

import psycopg

from django_pgjobs.migrations._sql import FOLDER
from django_pgjobs.store.connections.placeholders import numbered
from django_pgjobs.store.sql import SEPARATOR, Source, read_sources, statement
from django_pgjobs.store.sql.expansion import expand
from django_pgjobs.store.sql.plans import OWN_SETTINGS, PLANNED, function_name, parameter_types
from tools.postgres import PostgresServer

PACKAGE: Final = FOLDER.parent.parent
RELEASES: Final = Path(__file__).parent.parent / "tests/releases/releases.toml"

_DEFINITION: Final = re.compile(r"(?ms)^CREATE (?:OR REPLACE )?(FUNCTION (\w+)\(.*?\$\$;)")
_INCLUDE: Final = re.compile(r"( *)\{(\w+/\w+)(.*?)\}")
_PLACEHOLDER: Final = re.compile(r"%\((\w+)\)s::(\w+(?:\[\])?)")

_HEADER: Final = """\
-- {migration}: the functions that have changed. Written by `make plans`; see tools/plans.py.
--
-- Locks: no table.
"""

_FUNCTION: Final = """
CREATE FUNCTION {function}({parameters})
RETURNS TABLE ({columns})
LANGUAGE plpgsql{settings} AS $$
#variable_conflict use_column
BEGIN
RETURN QUERY {body};
END
$$;
"""

_MODULE: Final = '''\
"""Runs ``sql/{migration}.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._sql import RunNamedSQL


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "{previous}")]

    operations = [RunNamedSQL("{migration}", state_operations=[])]
'''


@dataclass(frozen=True)
class Function:
    """A file of ``schema/functions/``, written out.

    Attributes:
        name: in the database.
        text: its ``CREATE FUNCTION``.
        placeholders: the type of each one that has become a parameter.
    """

    name: str
    text: str
    placeholders: Mapping[str, str] = field(default_factory=dict)


def read_functions(package: Path = PACKAGE) -> dict[str, Function]:
    """Return the functions by the name of their file, each after those that it calls."""
    found, sources = {}, read_sources(package / "store")
    for path in sorted(package.glob("schema/functions/*.sql")):
        text = expand(path.read_text(encoding="utf-8"))
        text = _INCLUDE.sub(lambda use: _include(sources, use), text).replace("%%", "%")
        found[path.stem] = (_with_hash if "{hash}" in text else Function)(path.stem, text)
    calls = {
        name: [other for other in found if other != name and re.search(rf"\b{other}\(", one.text)]
        for name, one in found.items()
    }
    return {name: found[name] for name in TopologicalSorter(calls).static_order()}


def _include(sources: Mapping[str, Source], use: re.Match[str]) -> str:
    indentation, name, arguments = use.groups()
    given = dict(re.findall(r"(\w+)=(\S+)", arguments))
    text = expand(sources[name].text)
    text = _PLACEHOLDER.sub(lambda found: given.get(found[1], found[0]), text)
    return textwrap.indent(text, indentation)


def _with_hash(name: str, text: str) -> Function:
    placeholders = dict(_PLACEHOLDER.findall(text))
    parameters = ["_now timestamptz", *(f"_{key} {kind}" for key, kind in placeholders.items())]
    text = _PLACEHOLDER.sub(r"_\1", text).replace("statement_timestamp()", "_now")
    text = text.replace("{parameters}", ", ".join(parameters))
    digest = sha256(text.encode()).hexdigest()[:8]
    return Function(f"{name}_{digest}", text.replace("{hash}", digest), placeholders)


def define_function(connection: psycopg.Connection[Any], name: str) -> str:
    """Return the ``CREATE FUNCTION`` for a statement. The server knows the types of its result."""
    parameters = parameter_types(name)
    with connection.transaction(force_rollback=True):
        result = connection.execute(statement(name).encode(), dict.fromkeys(parameters))
    columns = []
    for column in result.description or ():
        ((kind,),) = connection.execute("SELECT format_type(%s, NULL)", [column.type_code])
        columns.append(f'"{column.name}" {kind}')
    return _FUNCTION.format(
        function=function_name(name),
        parameters=", ".join(parameters.values()),
        columns=", ".join(columns),
        settings=OWN_SETTINGS.get(name, ""),
        body=numbered(statement(name))[0].decode().partition("*/")[2].strip().removesuffix(";"),
    )


def find_unreleased(package: Path = PACKAGE) -> set[Path]:
    """Return the files of the generated migrations that have no checksum yet."""
    released = tomllib.loads(RELEASES.read_text(encoding="utf-8"))["checksums"]
    return {
        path
        for pattern in ("migrations/????_plans.py", "migrations/sql/????_plans.*.sql")
        for path in package.glob(pattern)
        if f"{path.name.partition('.')[0]}.py" not in released
    }


def generate(connection: psycopg.Connection[Any], package: Path = PACKAGE) -> dict[Path, str]:
    """Return the text of each generated file. ``connection`` is to an empty database."""
    unreleased = find_unreleased(package)
    paths = sorted(set(package.glob("migrations/sql/*.up.sql")) - unreleased)
    scripts = [path.read_text(encoding="utf-8") for path in paths]
    shipped = {name: f"CREATE {text}" for text, name in _DEFINITION.findall("".join(scripts))}
    functions = read_functions(package)
    changed = {
        one.name: _replacing(one.text) if one.name in shipped else one.text
        for one in functions.values()
        if one.text != expand(shipped.get(one.name, ""))
    }
    with connection.transaction(force_rollback=True):
        for script in [*scripts, *changed.values()]:
            connection.execute(script.encode())
        _refuse_overloads(connection, changed)
        for name in PLANNED:
            if function_name(name) not in shipped:
                changed[function_name(name)] = define_function(connection, name).strip()
    files = dict(_callers(package, functions))
    if changed:
        undo = [
            _replacing(shipped[name]) if name in shipped else f"DROP FUNCTION {name};"
            for name in reversed(changed)
        ]
        previous = max(set(package.glob("migrations/[0-9]*.py")) - unreleased)
        files.update(_migration_after(previous, up=changed.values(), down=undo))
    return files


def _replacing(text: str) -> str:
    return text.replace("CREATE", "CREATE OR REPLACE", 1)


def _refuse_overloads(connection: psycopg.Connection[Any], names: Iterable[str]) -> None:
    query = "SELECT name FROM unnest(%s::text[]) AS name WHERE to_regproc(name) IS NULL"
    if row := connection.execute(query, [list(names)]).fetchone():
        raise SystemExit(
            f"The name or the parameters of {row[0]} have changed. Running processes need the "
            "old function, and an overload would make GRANT ambiguous. Add a file with a new name."
        )


def _migration_after(previous: Path, **scripts: Iterable[str]) -> Iterator[tuple[Path, str]]:
    migration = f"{int(previous.name[:4]) + 1:04}_plans"
    module = _MODULE.format(migration=migration, previous=previous.stem)
    yield previous.with_stem(migration), module
    for direction, commands in scripts.items():
        text = _HEADER.format(migration=migration) + "".join(f"\n{one}\n" for one in commands)
        yield previous.parent / f"sql/{migration}.{direction}.sql", text


def _callers(package: Path, functions: Mapping[str, Function]) -> Iterator[tuple[Path, str]]:
    """Yield each file that names a hashed function, with today's name and arguments."""
    hashed = "|".join(stem for stem, one in functions.items() if one.name != stem)
    mention = re.compile(rf"\b({hashed})(?:_[0-9a-f]{{8}})?(?=['(])")

    def rewrite(text: str) -> str:
        if not (stems := mention.findall(text)):
            return text
        text = mention.sub(lambda found: functions[found[1]].name, text)
        return _with_arguments(text, functions[stems[0]])

    for path in package.glob("store/**/*.sql"):
        if mention.search(text := path.read_text(encoding="utf-8")):
            yield path, SEPARATOR.join(map(rewrite, text.split(SEPARATOR)))


def _with_arguments(text: str, function: Function) -> str:
    """Rewrite a statement's call of a function, if any, and the parameters in its header."""
    placeholders = function.placeholders.items()
    arguments = ["statement_timestamp()", *(f"%({key})s::{kind}" for key, kind in placeholders)]
    lines = textwrap.indent(textwrap.fill(", ".join(arguments), 116), "    ")
    text, calls = re.subn(rf"(?s)(?<={function.name}\(\n).*?(?=\n\))", lines, text)
    header = "".join(f"-- {key:15}  {kind}\n" for key, kind in placeholders)
    return re.sub(r"(?m)(^-- [a-z_]+  .*\n)+", header, text) if calls else text


def write(connection: psycopg.Connection[Any], package: Path = PACKAGE) -> None:
    """Replace the generated files. After an error, they are unchanged."""
    files = generate(connection, package)
    for path in find_unreleased(package):
        path.unlink()
    for path, text in files.items():
        path.write_text(text, encoding="utf-8")


def main() -> None:
    """Run ``write`` with a temporary server."""
    with PostgresServer.ephemeral() as server, psycopg.connect(server.url()) as connection:
        write(connection)


if __name__ == "__main__":
    main()
