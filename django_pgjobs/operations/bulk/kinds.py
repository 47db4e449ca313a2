"""The kinds of action on many jobs, and how the admin, commands and bulk actions perform them.

Each kind has a dry run, which says which jobs the action would skip and why. It may also return
*notes*: warnings about the jobs that it would change. Both are iterators of a job id and a
sentence, so both have the type ``Skips``.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from ...store.execute import JobId
from ..actions import cancellations, forecasts, moves, purges, redrives, rescheduling
from ..filters import UnfinishedFilter, UnsuccessfulFilter


@dataclass(frozen=True, slots=True, kw_only=True)
class Kind:
    """An action that can be applied to many jobs.

    Attributes:
        run: takes an actor, job ids, ``reason`` and the options, and returns a result.
        changed: returns the ids of the selected jobs that a result lists as changed.
        dry_run: takes batches of ids and the options. Returns the jobs that ``run`` would skip, or
            a pair of those and the notes on other jobs.
        filter: the class of filter that selects its jobs; None for either.
        options: the names of its options.
        tracks_outcomes: whether a bulk action tracks the outcomes of the jobs that it has changed,
            so that it can stop if too many of them fail.
    """

    permission: str
    run: Callable[..., Any]
    changed: Callable[[Any], list[JobId]]
    dry_run: Callable[..., forecasts.Skips | tuple[forecasts.Skips, forecasts.Skips]]
    filter: type[UnfinishedFilter | UnsuccessfulFilter] | None = UnfinishedFilter
    options: tuple[str, ...] = ()
    tracks_outcomes: bool = False

    def forecast(
        self, batches: forecasts.Batches, **options: Any
    ) -> tuple[forecasts.Skips, forecasts.Skips]:
        """Return the jobs that ``run`` would skip, and notes on the others."""
        forecast = self.dry_run(batches, **options)
        if isinstance(forecast, tuple):
            return forecast
        no_notes: forecasts.Skips = iter(())
        return forecast, no_notes


KINDS: Final[Mapping[str, Kind]] = {
    "cancel": Kind(
        permission=cancellations.CANCEL_JOB,
        run=cancellations.cancel,
        changed=lambda result: result.cancelled + result.requested,
        dry_run=forecasts.forecast_cancel,
    ),
    "redrive": Kind(
        permission=redrives.REDRIVE_JOB,
        run=redrives.redrive,
        changed=lambda result: result.redriven,
        dry_run=forecasts.forecast_redrive,
        filter=UnsuccessfulFilter,
        tracks_outcomes=True,
    ),
    "reschedule": Kind(
        permission=rescheduling.RESCHEDULE_JOB,
        run=rescheduling.reschedule,
        changed=lambda result: result.rescheduled,
        dry_run=forecasts.forecast_reschedule,
        options=("at",),
    ),
    "move": Kind(
        permission=moves.MOVE_JOB,
        run=moves.move,
        changed=lambda result: result.moved,
        dry_run=forecasts.forecast_move,
        options=("queue", "job"),
    ),
    "purge": Kind(
        permission=purges.PURGE_JOB,
        run=purges.purge,
        changed=lambda result: result.purged,
        dry_run=forecasts.forecast_purge,
        filter=None,
    ),
}
