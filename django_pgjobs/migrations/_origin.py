"""Record that a database was upgraded straight from 0.3 or earlier, skipping 0.4 to 0.6.

That tells workers which release may still read their results. The record is a row of
``django_migrations``, which workers can read even before their grants are renewed. Django ignores
it, because no app has its label.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from django.db import connections

#: The row's app and name.
FROM_0_3: Final = ("django_pgjobs.origin", "0.3_or_earlier")

_FIRST_OF_0_4: Final = "0016_unsynced_schedules"

#: The databases that ``migrate`` is about to upgrade from 0.3 or earlier.
_unrecorded: Final[set[str]] = set()


def note_origin(alias: str, plan: Sequence[tuple[Any, bool]]) -> None:
    """Call this before ``migrate`` runs its plan."""
    _unrecorded.discard(alias)
    is_backwards = {one.name: back for one, back in plan if one.app_label == "django_pgjobs"}
    if _FIRST_OF_0_4 in is_backwards:
        _recorder(alias).record_unapplied(*FROM_0_3)
        if not is_backwards[_FIRST_OF_0_4] and "0001_initial" not in is_backwards:
            _unrecorded.add(alias)


def record_origin(alias: str) -> None:
    """Call this in each migration: the plan may be interrupted, or refused before any change."""
    if alias in _unrecorded:
        _recorder(alias).record_applied(*FROM_0_3)
        _unrecorded.remove(alias)


def _recorder(alias: str) -> Any:
    # A worker shouldn't pay for this import.
    from django.db.migrations.recorder import MigrationRecorder  # noqa: PLC0415

    return MigrationRecorder(connections[alias])
