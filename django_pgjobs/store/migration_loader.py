"""Load the project's migrations from any thread, as a worker does for each of its shards."""

from __future__ import annotations

from threading import Lock
from typing import Final

from django.db.migrations.loader import MigrationLoader

_importing: Final = Lock()


class ThreadSafeLoader(MigrationLoader):
    """Django's loader reloads each package of migrations, which breaks another thread's import."""

    def load_disk(self) -> None:
        # Not around the query of the applied migrations, which hangs while a shard is down.
        with _importing:
            super().load_disk()
