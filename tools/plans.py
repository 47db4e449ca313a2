"""Write a migration with the functions of ``django_pgjobs/sql/plans.py`` that don't exist yet.

    make plans

The functions of earlier releases stay, because their workers keep running during a deploy.
"""

from __future__ import annotations

from typing import Any, Final

import psycopg

from django_pgjobs.migrations._sql import FOLDER, created_names, read_migrations
from django_pgjobs.sql import statement
from django_pgjobs.sql.plans import PLANNED, function_name, parameter_types
from django_pgjobs.store.connections.placeholders import numbered
from tools.postgres import PostgresServer

_HEADER: Final = """\
-- {migration}: cached plans behind a pooler. Written by `make plans`; see sql/plans.py.
--
-- Locks: no table.
"""

_FUNCTION: Final = """
CREATE FUNCTION {function}({parameters})
RETURNS TABLE ({columns})
LANGUAGE plpgsql AS $$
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
        body=numbered(statement(name))[0].decode().partition("*/")[2].strip().removesuffix(";"),
    )


def main() -> None:
    """Write the migration, if a statement has changed."""
    existing = created_names(kinds=["FUNCTION"])
    missing = [name for name in PLANNED if function_name(name) not in existing]
    if not missing:
        return
    with PostgresServer.ephemeral() as server, psycopg.connect(server.url()) as connection:
        for script in read_migrations():
            connection.execute(script.encode())
        functions = "".join(define_function(connection, name) for name in missing)
    previous = max(path.stem for path in FOLDER.parent.glob("[0-9]*.py"))
    migration = f"{int(previous[:4]) + 1:04}_plans"
    header = _HEADER.format(migration=migration)
    drops = "".join(f"DROP FUNCTION {function_name(name)};\n" for name in missing)
    (FOLDER / f"{migration}.up.sql").write_text(header + functions)
    (FOLDER / f"{migration}.down.sql").write_text(f"{header}\n{drops}")
    module = _MODULE.format(migration=migration, previous=previous)
    (FOLDER.parent / f"{migration}.py").write_text(module)


if __name__ == "__main__":
    main()
