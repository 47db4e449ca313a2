"""The kinds of action on many jobs, and how the admin, commands and bulk actions perform them."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from ...store.execute import JobId
from ..actions import cancellations, forecasts, moves, purges, redrives, rescheduling
from ..filters import RedriveFilter, UnfinishedFilter, UnsuccessfulFilter


@dataclass(frozen=True, slots=True, kw_only=True)
class Kind:
    """An action that can be applied to many jobs.

    Attributes:
        run: takes an actor, job ids, ``reason`` and the options, and returns a result.
        changed: returns the ids of the selected jobs that a result lists as changed.
        forecast: takes batches of ids and the options, and says what ``run`` would skip.
        filter: the class of filter that selects its jobs; None for either.
        options: the names of its options.
        tracks_outcomes: whether a bulk action tracks the outcomes of the jobs that it has changed,
            so that it can stop if too many of them fail.
    """

    permission: str
    run: Callable[..., Any]
    changed: Callable[[Any], list[JobId]]
    forecast: Callable[..., forecasts.Forecast]
    filter: type[UnfinishedFilter | UnsuccessfulFilter] | None = UnfinishedFilter
    options: tuple[str, ...] = ()
    tracks_outcomes: bool = False


KINDS: Final[Mapping[str, Kind]] = {
    "cancel": Kind(
        permission=cancellations.CANCEL_JOB,
        run=cancellations.cancel,
        changed=lambda result: result.cancelled + result.requested,
        forecast=forecasts.forecast_cancel,
        options=("skip_hooks",),
    ),
    "redrive": Kind(
        permission=redrives.REDRIVE_JOB,
        run=redrives.redrive,
        changed=lambda result: result.redriven,
        forecast=forecasts.forecast_redrive,
        filter=RedriveFilter,
        tracks_outcomes=True,
    ),
    "reschedule": Kind(
        permission=rescheduling.RESCHEDULE_JOB,
        run=rescheduling.reschedule,
        changed=lambda result: result.rescheduled,
        forecast=forecasts.forecast_reschedule,
        options=("at",),
    ),
    "replay": Kind(
        permission=rescheduling.RESCHEDULE_JOB,
        run=rescheduling.replay_workflows,
        changed=lambda result: result.rescheduled,
        forecast=forecasts.forecast_replay,
    ),
    "move": Kind(
        permission=moves.MOVE_JOB,
        run=moves.move,
        changed=lambda result: result.moved,
        forecast=forecasts.forecast_move,
        options=("queue", "job"),
    ),
    "purge": Kind(
        permission=purges.PURGE_JOB,
        run=purges.purge,
        changed=lambda result: result.purged,
        forecast=forecasts.forecast_purge,
        filter=None,
    ),
}
