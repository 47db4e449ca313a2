"""What the ledger is told of a check, so that no bound on it causes a false recovery."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from ..observability.status.causes import capped
from ..observability.status.health import READ_AT_MOST, Symptoms
from ..observability.status.lateness import GATES_EACH
from ..observability.status.problems import COUNT_AT_MOST, Kind, Problem, key_of

#: This many problems of one kind get an alert each. The others share one.
_ALERTS_AT_MOST: Final = 50


def problems_to_alert(symptoms: Symptoms) -> list[Problem]:
    """Return the causes. Each one continues while its kind can't be read completely."""
    return [
        replace(one, sequels=(*one.sequels, key_of("unread", one.kind)))
        for one in capped(symptoms.causes, _ALERTS_AT_MOST)
    ]


def ongoing_keys(symptoms: Symptoms) -> frozenset[str]:
    """Return the keys of what is still wrong, and of the kinds whose reading reached its bound."""
    losses = symptoms.losses
    unexpected = (one.jobs for one in losses.expired if one.job_name not in losses.expected)
    is_cut_off = {
        Kind.DEAD_JOBS: sum(one.jobs for one in symptoms.dead) >= COUNT_AT_MOST,
        Kind.EXPIRED_JOBS: sum(unexpected) >= COUNT_AT_MOST,
        Kind.UNKNOWN_JOB: len(symptoms.refused) >= READ_AT_MOST,
        Kind.UNRESPONSIVE_WORKER: len(symptoms.silent) >= READ_AT_MOST,
        Kind.LATE_SCHEDULE: len(symptoms.late) >= READ_AT_MOST,
        Kind.FAILING: len(symptoms.backlog.failures) >= GATES_EACH,
        Kind.SKIPPED_SCHEDULE: len(symptoms.backlog.skipped) >= GATES_EACH,
    }
    return symptoms.ongoing | {key_of("unread", kind) for kind in is_cut_off if is_cut_off[kind]}
