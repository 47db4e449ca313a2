"""Write the generated parts of the unreleased migrations, from ``schema/``.

    make schema

``sql/<number>.functions.up.sql`` and its reverse ship the functions with a fixed name that have
changed since the last release. They are the first operation of the unreleased migration.

The squashed migration, which creates a new database, is rewritten until it is released.
"""

from __future__ import annotations

import re
import subprocess
import sys
import tomllib
from collections.abc import Iterable
from functools import cache
from pathlib import Path
from typing import Final

import django
from django.conf import settings
from django.db.migrations import CreateModel
from django.db.migrations.loader import MigrationLoader
from django.db.migrations.writer import OperationWriter

from django_pgjobs.migrations._sql import FOLDER
from django_pgjobs.store.ddl import list_scripts, read_functions
from django_pgjobs.store.sql.expansion import expand

RELEASES: Final = Path(__file__).parent.parent / "tests/releases/releases.toml"

_DEFINITION: Final = re.compile(r"(?ms)^CREATE (?:OR REPLACE )?(FUNCTION (\w+)\(.*?\$\$;)")

_FUNCTIONS_HEADER: Final = """\
-- {name}: the functions that have changed. Written by `make schema`.
--
-- Locks: no table.
"""

SQUASHED: Final = "0001_squashed_0054"

_CREATED: Final = re.compile(
    r"(?m)^CREATE (?:UNLOGGED )?(TYPE|SEQUENCE|TABLE|FUNCTION) (\w+)\b(?! PARTITION OF)"
)

_UP_HEADER: Final = f"""\
-- {SQUASHED}: creates the schema in a new database. Written by `make schema`.
--
-- The files in django_pgjobs/schema/ describe each object.
"""

_DOWN_HEADER: Final = f"""\
-- {SQUASHED}, backwards: drops every table of django-pgjobs, with its rows.
"""

_MODULE: Final = '''\
"""Creates a new database in one step. Written by ``make schema``.

A database that has some of the replaced migrations gets the others one by one.
"""

# ruff: noqa: E501

from __future__ import annotations

{imports}
from django.db import migrations

from ._sql import RunNamedSQL

STATE_OPERATIONS = [{operations}]


class Migration(migrations.Migration):
    initial = True
    replaces = {replaces}

    operations = [RunNamedSQL("squashed/{name}", state_operations=STATE_OPERATIONS)]
'''


@cache
def _read_checksums() -> dict[str, str]:
    return dict(tomllib.loads(RELEASES.read_text(encoding="utf-8"))["checksums"])


def is_released(path: Path) -> bool:
    """Return whether a file of the migrations has a checksum, and so must not change."""
    return path.relative_to(FOLDER.parent).as_posix() in _read_checksums()


def read_definitions(paths: Iterable[Path]) -> dict[str, str]:
    """Return the last ``CREATE FUNCTION`` of each function in some scripts."""
    scripts = "".join(path.read_text(encoding="utf-8") for path in sorted(paths))
    return {name: f"CREATE {text}" for text, name in _DEFINITION.findall(scripts)}


def generate_functions() -> dict[Path, str]:
    """Return the scripts that ship and withdraw the changed functions, if there are any."""
    shipped = read_definitions(filter(is_released, FOLDER.glob("*.up.sql")))
    changed = {
        name: text
        for name, text in read_functions().items()
        if text != expand(shipped.get(name, ""))
    }
    if not changed:
        return {}
    latest = max(FOLDER.parent.glob("[0-9]*.py"))
    if is_released(latest):
        raise SystemExit(
            f"{', '.join(changed)} changed. Add a migration NNNN whose first operation is "
            'RunNamedSQL("NNNN.functions", state_operations=[]), and run this again.'
        )
    up = [_replacing(text) if name in shipped else text for name, text in changed.items()]
    down = [
        _replacing(shipped[name]) if name in shipped else f"DROP FUNCTION {name};"
        for name in reversed(changed)
    ]
    stem = f"{latest.name[:4]}.functions"
    header = _FUNCTIONS_HEADER.format(name=stem)
    return {
        FOLDER / f"{stem}.up.sql": _join(header, up),
        FOLDER / f"{stem}.down.sql": _join(header, down),
    }


def generate_squashed_sql() -> dict[Path, str]:
    """Return the scripts that create and drop the objects of ``schema/``."""
    # With the comments that they have in an upgraded database. 0002 compares their bodies.
    shipped = read_definitions(FOLDER.glob("*.up.sql"))
    as_shipped = {text: shipped[name] for name, text in read_functions().items()}
    scripts = [as_shipped.get(script) or _without_comments(script) for script in list_scripts()]
    up = _join(_UP_HEADER, scripts)
    drops = [f"DROP {kind} {name};" for kind, name in reversed(_CREATED.findall(up))]
    return {
        FOLDER / f"squashed/{SQUASHED}.up.sql": up,
        FOLDER / f"squashed/{SQUASHED}.down.sql": _join(_DOWN_HEADER, ["\n".join(drops)]),
    }


def generate_squashed_module() -> str:
    """Return the migration, with the state of the models after those that it replaces."""
    loader = MigrationLoader(None, replace_migrations=False)
    last = max(loader.graph.leaf_nodes("django_pgjobs"))
    operations = []
    imports: set[str] = set()
    for model in loader.project_state(last).models.values():
        options = {key: value for key, value in model.options.items() if value != []}
        operation = CreateModel(model.name, list(model.fields.items()), options)
        text, needed = OperationWriter(operation).serialize()
        operations.append(text)
        imports |= needed
    source = _MODULE.format(
        imports="\n".join(imports),
        operations="\n".join(operations),
        replaces=loader.graph.forwards_plan(last),
        name=SQUASHED,
    )
    for command in (["check", "--select=I", "--fix"], ["format"]):
        ruff = [sys.executable, "-m", "ruff", *command, "--quiet", "-"]
        source = subprocess.check_output(ruff, input=source, encoding="utf-8")
    return source


def _without_comments(script: str) -> str:
    return re.sub(r"(?m)^ *--.*\n", "", script).strip()


def _replacing(definition: str) -> str:
    return definition.replace("CREATE", "CREATE OR REPLACE", 1)


def _join(header: str, statements: Iterable[str]) -> str:
    return header + "".join(f"\n{statement}\n" for statement in statements)


def main() -> None:
    """Write the files."""
    for path, text in generate_functions().items():
        path.write_text(text, encoding="utf-8")
    module = FOLDER.parent / f"{SQUASHED}.py"
    if not is_released(module):
        for path, text in generate_squashed_sql().items():
            path.write_text(text, encoding="utf-8")
        settings.configure(INSTALLED_APPS=["django_pgjobs"])
        django.setup()
        module.write_text(generate_squashed_module(), encoding="utf-8")


if __name__ == "__main__":
    main()
