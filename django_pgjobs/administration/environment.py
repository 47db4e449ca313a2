"""Mark the current shard with the name of an environment, and change that mark.

The *mark* is a row with a name such as "production". Workers and maintenance refuse a database
whose mark isn't their ``PGJOBS["ENVIRONMENT"]``, so that a copy's jobs don't run on staging.
"""

from __future__ import annotations

from django.db import transaction

from ..conf import get_connection, get_settings
from ..exceptions import OperationError
from ..models.internal import EnvironmentMark
from ..store.environment import read_environment
from .access.audit import record
from .access.system_actors import SystemActor


def mark_if_unmarked() -> bool:
    """Store ``PGJOBS["ENVIRONMENT"]`` unless there is a mark. Return whether it was stored."""
    name = get_settings().environment
    if not name:
        return False
    _, is_new = EnvironmentMark.objects.get_or_create(id=1, defaults={"name": name})
    return is_new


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
    """Replace the mark, or remove it if ``name`` is empty."""
    connection = get_connection()
    with transaction.atomic(using=connection.alias):
        mark = read_environment(connection)
        if mark == name:
            return
        if name:
            EnvironmentMark.objects.update_or_create(id=1, defaults={"name": name})
            record(actor, "mark environment", name, details={"previous": mark})
        else:
            EnvironmentMark.objects.all().delete()
            record(actor, "clear environment", mark)
