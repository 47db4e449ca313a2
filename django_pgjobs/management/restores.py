"""Let django-dbbackup's ``dbrestore`` replace a database that already has the job tables."""

from __future__ import annotations

import logging
from contextlib import closing
from importlib import import_module
from importlib.util import find_spec
from typing import Any

from django.db import DatabaseError, connections

from ..store.maintenance.restores import rename_partition_keys

logger = logging.getLogger("django_pgjobs")


def connect_to_dbbackup() -> None:
    """Prepare for each restore. Before version 5, django-dbbackup has no signal for that."""
    if find_spec("dbbackup.signals"):
        import_module("dbbackup.signals").pre_restore.connect(_before_restore)


def _before_restore(*, database_name: str, **kwargs: Any) -> None:
    # The target can be any alias, such as a staging copy of the job database.
    if connections[database_name].vendor != "postgresql":
        return
    try:
        # Use a separate connection. In the caller's transaction, the locks that this takes would
        # block the restore forever.
        with closing(connections.create_connection(database_name)) as connection:
            connection.set_autocommit(True)
            rename_partition_keys(connection)
    except DatabaseError as error:
        # The restore may still succeed: it can have its own role, or create the database.
        logger.warning(
            "Could not prepare the job tables in database %r for the restore: %s. If it fails, "
            "see 'Restoring over an existing database' in the django-pgjobs documentation.",
            database_name,
            str(error).strip(),
        )
