"""Checks of the job tables for bloat and missing partitions, from a recorded state."""

from __future__ import annotations

from typing import Final

from django.template.defaultfilters import filesizeformat

from ...conf import get_settings
from ...store.maintenance.database_state import DatabaseState
from ...utils.translation import gettext as _
from ..durations import duration, time_since
from .findings import Check, Finding, Step, format_number

#: jobs_active is bloated if its dead rows exceed both this total and this number per live row.
MAX_DEAD_ROWS: Final = 1_000_000
_MAX_DEAD_PER_LIVE_ROW: Final = 5
_MIN_DAYS_AHEAD: Final = 2


def check_tables(state: DatabaseState) -> list[Check]:
    """Check the job tables."""
    return [_check_dead_rows(state), _check_partitions(state)]


def _check_dead_rows(state: DatabaseState) -> Check:
    jobs = state.jobs
    values = {
        "live": format_number(jobs.live),
        "dead": format_number(jobs.dead),
        "size": filesizeformat(jobs.bytes),
        "indexes": filesizeformat(jobs.index_bytes),
        "time": duration(time_since(jobs.vacuumed_at)),
    }
    vacuumed = _("It was last vacuumed %(time)s ago.") if jobs.vacuumed_at else ""
    cause = _("It holds %(live)s jobs. Vacuum is not keeping up, or something is holding it back.")
    text = _("This does not block reads or writes.")
    finding = Finding(
        _("jobs_active has %(dead)s dead rows.") % values,
        f"{cause} {vacuumed}".rstrip() % values,
        (Step(_("Vacuum the table"), text, "VACUUM (VERBOSE) jobs_active;"),),
    )
    now = _("%(size)s for %(live)s jobs and %(dead)s dead rows; indexes use %(indexes)s.")
    is_bloated = jobs.dead > max(MAX_DEAD_ROWS, _MAX_DEAD_PER_LIVE_ROW * jobs.live)
    return Check(
        "size",
        _("Size of jobs_active"),
        f"{now} {vacuumed}".rstrip() % values,
        _("over 1,000,000 dead rows and over 5 per job"),
        (finding,) if is_bloated else (),
    )


def advice_on_partitions() -> str:
    """Say what to do about daily partitions that are missing."""
    return _(
        "The maintenance process creates partitions, but has to wait while a backup or an open "
        "transaction uses the job history. If there is none, check its log for errors."
    )


def _check_partitions(state: DatabaseState) -> Check:
    days = {"days": max(state.days_ahead, 0)}
    finding = Finding(
        _("The job history has no partition for today.")
        if state.days_ahead < 0
        else _("The job history runs out of partitions within two days."),
        advice_on_partitions(),
    )
    is_short = state.days_ahead < _MIN_DAYS_AHEAD
    return Check(
        "partitions",
        _("Future partitions"),
        _("%(days)d days or more") % days,
        _("under 2 days"),
        (finding,) if is_short and get_settings().maintenance_ddl is not False else (),
    )
