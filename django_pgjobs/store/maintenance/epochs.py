"""Epochs, which counter index bloat in jobs_active. See docs/internals/vacuum.md.

Every pending row has an epoch number, which is the first column of the claim index. While vacuum
is held back, the entries of claimed jobs pile up there. Maintenance then starts a new epoch and
*restamps* the remaining rows, which moves them into it, so that claims can skip the old epoch.
Running rows have separate epochs that work in the same way.

A backlog that is too long to move stays where it is, and its epoch is *kept*. A *floor* records
where the pending rows of one queue and tenant start in a kept epoch. Floors are never updated: all
of them are written again as a new *generation*.

The *waiting floor* does the same for jobs that aren't due yet. It is where the *stager*, which
makes due jobs pending, starts its scan.
"""

from __future__ import annotations

from dataclasses import dataclass

from ..execute import Executor, JobId, fetch_row, fetch_rows, fetch_value, fetch_values


@dataclass(frozen=True, slots=True)
class Epochs:
    """The positions of all epochs and floors, and of the xmin horizon.

    Attributes:
        epoch: the newest epoch, which new pending rows are written into.
        epoch_low: the oldest epoch that claims scan in full.
        running_epoch: the newest epoch of running rows.
        running_epoch_low: the oldest epoch of running rows.
        kept: how many epochs below ``epoch_low`` still hold pending rows.
        floors: the number of the generation of floors that claims read. It isn't a count.
        waiting_floor: the time at which the stager's scan starts, in microseconds since 1970.
        has_future_floor: whether the clock has been set back to before ``waiting_floor``.
        claims: a number that grows by one with each claim.
        next_xid: the transaction id that is assigned next.
        oldest_xid: the xmin horizon. Vacuum cannot remove dead rows that are newer than this.
    """

    epoch: int
    epoch_low: int
    running_epoch: int
    running_epoch_low: int
    kept: int
    floors: int
    waiting_floor: int
    has_future_floor: bool
    claims: int
    next_xid: int
    oldest_xid: int


@dataclass(frozen=True, slots=True)
class Floors:
    """A newly written ``generation`` of floors. ``floors`` is how many it has."""

    generation: int
    floors: int


@dataclass(frozen=True, slots=True)
class OldEpochRow:
    """A row that was found outside the newest epoch."""

    id: JobId
    epoch: int
    is_moved: bool


class Restamped(list[JobId]):
    """The ids of the rows that a scan has moved to the newest epoch.

    It also remembers the rows that the scan found but couldn't move, for ``may_have_left_rows``.
    """

    def __init__(self, rows: list[OldEpochRow], limit: int) -> None:
        super().__init__(row.id for row in rows if row.is_moved)
        self._rows = rows
        self._has_reached_limit = len(rows) >= limit

    def may_have_left_rows(self, *, below: int) -> bool:
        """Return whether rows may remain in epochs before ``below``.

        The scan may have skipped such a row, or reached its limit among them.
        """
        older = [row for row in self._rows if row.epoch < below]
        if older and self._has_reached_limit:
            return True
        return any(not row.is_moved for row in older)


def read_epochs(connection: Executor) -> Epochs:
    """Return the positions of epochs and horizon."""
    return fetch_row(connection, "epochs/read_epochs", {}, Epochs)


def move_epoch(connection: Executor) -> int:
    """Start a new epoch of pending rows and return it."""
    return int(fetch_value(connection, "epochs/move_epoch", {}))


def move_running_epoch(connection: Executor) -> int:
    """Start a new epoch of running rows and return it."""
    return int(fetch_value(connection, "epochs/move_running_epoch", {}))


def restamp_pending(connection: Executor, *, limit: int, from_epoch: int = 0) -> Restamped:
    """Move rows that claims cannot see to the newest epoch.

    Epochs before ``from_epoch`` are skipped, because scanning one reads all its dead entries.
    """
    params = {"limit": limit, "from_epoch": from_epoch}
    return Restamped(fetch_rows(connection, "epochs/restamp_pending", params, OldEpochRow), limit)


def restamp_running(connection: Executor, *, limit: int, from_epoch: int = 0) -> Restamped:
    """Like ``restamp_pending``, for the running rows of all other epochs."""
    params = {"limit": limit, "from_epoch": from_epoch}
    return Restamped(fetch_rows(connection, "epochs/restamp_running", params, OldEpochRow), limit)


def list_writers(connection: Executor) -> frozenset[str]:
    """Return transactions that may write into an old epoch."""
    return frozenset(fetch_values(connection, "epochs/list_writers", {}))


def list_claims(connection: Executor) -> frozenset[str]:
    """Return transactions that may claim into an old epoch."""
    return frozenset(fetch_values(connection, "epochs/list_claims", {}))


def raise_epoch_low(connection: Executor, *, epoch: int) -> bool:
    """Let claims skip the epochs before ``epoch`` if they are empty; return whether they were."""
    return bool(fetch_values(connection, "epochs/raise_epoch_low", {"epoch": epoch}))


def raise_running_epoch_low(connection: Executor, *, epoch: int) -> bool:
    """Like ``raise_epoch_low``, for the epochs of running rows."""
    return bool(fetch_values(connection, "epochs/raise_running_epoch_low", {"epoch": epoch}))


def write_floors(connection: Executor, *, epoch: int) -> Floors:
    """Keep the epochs before ``epoch``, and record where each tenant's rows start in them."""
    return fetch_row(connection, "epochs/write_floors", {"epoch": epoch}, Floors)


def use_floors(connection: Executor, *, generation: int) -> int:
    """Switch claims to a generation of floors; return the one that they use."""
    return int(fetch_value(connection, "epochs/use_floors", {"generation": generation}))


def prune_floors(connection: Executor, *, from_generation: int = 0) -> list[int]:
    """Delete unused floors; return the epochs that are no longer kept.

    Generations before ``from_generation`` are skipped, since their rows are already deleted.
    """
    params = {"from_generation": from_generation}
    return fetch_values(connection, "epochs/prune_floors", params)


def find_waiting_floor(connection: Executor) -> int:
    """Return a lower bound of waiting jobs' due times."""
    return int(fetch_value(connection, "epochs/find_waiting_floor", {}))


def set_waiting_floor(connection: Executor, *, floor: int) -> int:
    """Start the stager's scan at ``floor``."""
    return int(fetch_value(connection, "epochs/set_waiting_floor", {"floor": floor}))
