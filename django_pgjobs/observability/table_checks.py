"""Checks of the tables of jobs: dead rows, partitions.

Pure functions of what maintenance or the doctor has written down.
"""

from __future__ import annotations

from typing import Final

from django.template.defaultfilters import filesizeformat
from django.utils.translation import gettext as _

from ..conf import get_settings
from ..store.maintenance.database_state import DatabaseState
from .durations import age_of, duration
from .findings import Check, Finding, Step, grouped

MOST_DEAD_ROWS: Final = 1_000_000
_DEAD_FOR_EACH: Final = 5
_FEWEST_DAYS: Final = 2


def check_tables(state: DatabaseState) -> list[Check]:
    """Return what concerns the tables of jobs."""
    return [
        _check_dead_rows(state),
        _check_partitions(state),
    ]


def _check_dead_rows(state: DatabaseState) -> Check:
    jobs = state.jobs
    values = {
        "live": grouped(jobs.live),
        "dead": grouped(jobs.dead),
        "size": filesizeformat(jobs.bytes),
        "indexes": filesizeformat(jobs.index_bytes),
        "time": duration(age_of(jobs.vacuumed_at)),
    }
    vacuumed = _("Its last vacuum ended %(time)s ago.") if jobs.vacuumed_at else ""
    finding = Finding(
        _("jobs_active has %(dead)s dead rows.") % values,
        " ".join(
            (
                _("It has %(live)s jobs. Vacuum does not keep up, or something holds it back."),
                vacuumed,
            )
        ).rstrip()
        % values,
        (
            Step(
                _("Remove them"), _("Nothing has to wait for it."), "VACUUM (VERBOSE) jobs_active;"
            ),
        ),
    )
    now = _("%(size)s for %(live)s jobs and %(dead)s dead rows, indexes %(indexes)s.")
    is_bloated = jobs.dead > max(MOST_DEAD_ROWS, _DEAD_FOR_EACH * jobs.live)
    return Check(
        "size",
        _("Size of jobs_active"),
        f"{now} {vacuumed}".rstrip() % values,
        _("over 1,000,000 dead rows, and 5 for each job"),
        (finding,) if is_bloated else (),
    )


def _check_partitions(state: DatabaseState) -> Check:
    days = {"days": max(state.days_ahead, 0)}
    finding = Finding(
        _("The history has no partition for today.")
        if state.days_ahead < 0
        else _("The partitions of the history end within two days."),
        _("Maintenance creates them; its log shows what prevents that."),
    )
    is_short = state.days_ahead < _FEWEST_DAYS
    return Check(
        "partitions",
        _("Partitions ahead"),
        _("%(days)d days or more") % days,
        _("under 2 days"),
        (finding,) if is_short and get_settings().maintenance_ddl is not False else (),
    )
