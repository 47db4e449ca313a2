"""Muted errors: known error groups that are not reported as problems."""

from __future__ import annotations

from datetime import timedelta
from typing import Final

from ..execute import Executor, execute, fetch_values, run

#: Muting records how many jobs died with the error in this period, for later comparison.
PERIOD: Final = timedelta(days=1)


def mute_error(connection: Executor, fingerprint: str, *, muted_by: str, release: str) -> None:
    """Mute an error group. See sql/administer/mute_error.sql."""
    params = {
        "fingerprint": fingerprint,
        "muted_by": muted_by,
        "release": release,
        "within": PERIOD,
    }
    execute(connection, "administer/mute_error", params)


def unmute_error(connection: Executor, fingerprint: str) -> bool:
    """Unmute an error group; return whether it was muted. See sql/administer/unmute_error.sql."""
    return bool(fetch_values(connection, "administer/unmute_error", {"fingerprint": fingerprint}))


def list_muted_errors(connection: Executor, *, release: str) -> dict[str, int]:
    """Return each group's dead jobs when it was muted. See sql/observe/list_muted_errors.sql."""
    return dict(run(connection, "observe/list_muted_errors", {"release": release}))
