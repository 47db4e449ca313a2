"""Statements about muted errors: kinds that are known and raise no problem."""

from __future__ import annotations

from datetime import timedelta
from typing import Final

from ..execute import Executor, execute, fetch_values, run

#: Dead jobs of a kind are compared over so long.
PERIOD: Final = timedelta(days=1)


def mute_error(connection: Executor, fingerprint: str, *, muted_by: str, release: str) -> None:
    """Mute a kind of error. See sql/administer/mute_error.sql."""
    params = {
        "fingerprint": fingerprint,
        "muted_by": muted_by,
        "release": release,
        "within": PERIOD,
    }
    execute(connection, "administer/mute_error", params)


def unmute_error(connection: Executor, fingerprint: str) -> bool:
    """End a mute; return whether there was one. See sql/administer/unmute_error.sql."""
    return bool(fetch_values(connection, "administer/unmute_error", {"fingerprint": fingerprint}))


def list_muted_errors(connection: Executor, *, release: str) -> dict[str, int]:
    """Return the jobs that each muted kind had killed. See sql/observe/list_muted_errors.sql."""
    return dict(run(connection, "observe/list_muted_errors", {"release": release}))
