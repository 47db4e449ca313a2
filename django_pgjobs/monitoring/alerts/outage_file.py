"""Keep the alerts of a database outage in a temporary file, since the database can't store them.

The process that has locked the file reports for its host. If it exits, the next one continues.
Without a usable file, as on a read-only file system, each process acts as if it were alone.
"""

from __future__ import annotations

import os
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from tempfile import gettempdir

from django.db import connections

from ...conf import PgJobsSettings
from .ledger import Ledger


class OutageFile:
    """The file of one database. It exists from an alert until its recovery is delivered."""

    def __init__(self, settings: PgJobsSettings) -> None:
        self._path = _outage_file_path(settings)
        self._descriptor: int | None = None

    def adopt(self) -> Ledger | None:
        """Take over the alerts that an exited process has left, if any."""
        with suppress(OSError, TypeError, ValueError):
            if (descriptor := self._open_and_lock(flags=0)) is not None:
                return Ledger.from_json(os.read(descriptor, os.fstat(descriptor).st_size).decode())
        return None

    def claim(self) -> bool:
        """Become the process that reports. Return False if another one on this host is."""
        try:
            self._open_and_lock(flags=os.O_CREAT)
        except OSError as error:
            return not isinstance(error, BlockingIOError)
        return True

    def save(self, ledger: Ledger) -> None:
        """Write the file if this process has it, or delete it if nothing is left to send."""
        if self._path is None or self._descriptor is None:
            return
        with suppress(OSError):
            if ledger.is_open:
                size = os.pwrite(self._descriptor, ledger.to_json().encode(), 0)
                os.ftruncate(self._descriptor, size)
            else:
                self._path.unlink(missing_ok=True)
                self.close()

    def close(self) -> None:
        """Leave the file to the next process."""
        if self._descriptor is not None:
            os.close(self._descriptor)
            self._descriptor = None

    def _open_and_lock(self, flags: int) -> int | None:
        """Open and lock the file, and return its descriptor.

        Return None if this process already has the file, or can't use it. Raise BlockingIOError if
        another process has locked it.
        """
        if self._path is None or self._descriptor is not None:
            return None
        import fcntl  # noqa: PLC0415 - not on every system

        descriptor = os.open(self._path, flags | os.O_RDWR | os.O_NOFOLLOW, 0o600)
        try:
            # Another user could have planted the file, to forge or suppress an alert.
            if os.fstat(descriptor).st_uid == os.geteuid():
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
                # Its last holder may have just deleted it.
                if os.fstat(descriptor).st_nlink == 1:
                    self._descriptor = descriptor
        finally:
            if self._descriptor is None:
                os.close(descriptor)
        return self._descriptor


def _outage_file_path(settings: PgJobsSettings) -> Path | None:
    server = [connections.settings[settings.database][key] for key in ("HOST", "PORT", "NAME")]
    site = repr([server, settings.database, settings.alert_emails, settings.alert_webhook_url])
    if hasattr(os, "getuid"):
        with suppress(OSError):
            return Path(gettempdir(), f"pgjobs-outage-{sha256(site.encode()).hexdigest()[:16]}")
    return None
