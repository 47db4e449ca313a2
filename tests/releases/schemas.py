"""Give the test database the schema of an earlier release, within the test's transaction."""

from __future__ import annotations

from django.db import connection

from django_pgjobs.migrations._sql import FOLDER, run_script

_LAST_OF_FORMAT_12 = "0035_mail_index.down.sql"


def revert_to_format_12():
    """Undo every migration since 0.10. Code that works on that schema must go on working."""
    for path in sorted(FOLDER.glob("*.down.sql"), reverse=True):
        if path.name > _LAST_OF_FORMAT_12:
            run_script(connection, path.read_text())
