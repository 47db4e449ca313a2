"""Mark the current shard with the name of an environment, and change that mark.

The *mark* is a row with a name such as "production". Workers and maintenance refuse a database
whose mark isn't their ``PGJOBS["ENVIRONMENT"]``, so that a copy's jobs don't run on staging.
Without a mark, they refuse a database whose *origin* is another one: see store/copies/origin.py.
"""

from __future__ import annotations

from django.db import transaction

from ..conf import get_connection, get_settings
from ..exceptions import OperationError
from ..models.internal import EnvironmentMark
from ..store.copies.environment import find_original, read_environment
from ..store.copies.origin import has_run_jobs, may_store_origin, read_provenance, store_origin
from ..store.maintenance.restores import advance_sequences
from .access.audit import record
from .access.system_actors import SystemActor


def mark_if_unmarked() -> bool:
    """Store ``PGJOBS["ENVIRONMENT"]`` unless there is a mark. Return whether it was stored.

    A copy stays unmarked, because the mark would let this site run the original's jobs.
    """
    name = get_settings().environment
    if not name or find_original(get_connection()):
        return False
    _, is_new = EnvironmentMark.objects.get_or_create(id=1, defaults={"name": name})
    return is_new


def store_origin_if_used() -> None:
    """Record the database as the origin of its jobs, if it has run any and is not a copy.

    This stands in for workers whose role can't.
    A database that was only migrated gets no origin, so that it can serve as a template.
    """
    connection = get_connection()
    if read_provenance(connection).copy_of or not may_store_origin(connection):
        return
    if has_run_jobs(connection):
        store_origin(connection)


def rename_environment(actor: SystemActor, old_name: str) -> None:
    """Replace the mark ``old_name`` with ``PGJOBS["ENVIRONMENT"]``, and keep all jobs.

    Raises:
        OperationError: the setting is empty, or the database has a third name.
    """
    name = get_settings().environment
    if not name:
        raise OperationError("Set PGJOBS['ENVIRONMENT'] to the new name first.")
    mark = read_environment(get_connection())
    if mark not in {"", old_name, name}:
        raise OperationError(
            f"The database belongs to the environment {mark!r}, not {old_name!r}. "
            "Nothing was changed."
        )
    change_mark(actor, name)


def change_mark(actor: SystemActor, name: str) -> None:
    """Replace the mark, or remove it if ``name`` is empty. A copy becomes an original."""
    connection = get_connection()
    with transaction.atomic(using=connection.alias, savepoint=False):
        original = read_provenance(connection).copy_of
        mark = read_environment(connection)
        if original or mark != name:
            # Logical replication copies no sequences, and the audit log needs one. Maintenance
            # would advance them, but it refuses the database until this is done.
            advance_sequences(connection)
        if original:
            store_origin(connection)
            record(actor, "accept copy", original)
        if mark == name:
            return
        if name:
            EnvironmentMark.objects.update_or_create(id=1, defaults={"name": name})
            record(actor, "mark environment", name, details={"previous": mark})
        else:
            EnvironmentMark.objects.all().delete()
            record(actor, "clear environment", mark)
