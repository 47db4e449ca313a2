"""The schema and the rows of earlier releases, within the test's transaction."""

from __future__ import annotations

import re

from django.db import connection

from django_pgjobs.migrations._sql import read_sql, run_script

_LATEST = read_sql("0055_workflows.up")


def revert_to_previous_release():
    """Drop the latest migration's columns, which a project's data migration may run without."""
    for table, additions in re.findall(r"ALTER TABLE (\w+) (.*);", _LATEST):
        drops = [f"DROP COLUMN {name}" for name in re.findall(r"ADD COLUMN (\w+)", additions)]
        run_script(connection, f"ALTER TABLE {table} {', '.join(drops)};")


def migrate_old_rows():
    """Run the statements of the latest migration that give old rows today's shapes."""
    connection.cursor().execute(_LATEST.partition("DROP TRIGGER")[0])
