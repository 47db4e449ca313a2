"""Read the duplicates of the jobs that are enqueued with ``replace``, and work out their states.

A job's *duplicates* are the existing jobs with its unique key. The statement ``find_duplicates``
returns the unfinished ones. This module adds what that statement can't tell: which of them depend
on each other, and which have finished since this enqueue last looked.

replacement.py searches several times during one enqueue. duplicates.py explains the states.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import timedelta
from operator import attrgetter

from django.db.backends.base.base import BaseDatabaseWrapper

from ...handler.context import running_job
from ...store.enqueue import NewJob, key_gate
from ...store.execute import JobId
from ...store.keys.replacement import find_followers, find_started
from ...store.keys.restarts import HolderState, read_outgoing
from ...store.keys.unique_keys import Duplicate, find_duplicates
from ..enqueue_requests import EnqueueRequest, at_position, job_rows
from .duplicates import (
    BEHIND_STARTED_DUPLICATE,
    BETWEEN_ATTEMPTS,
    JUST_FINISHED,
    NOT_STARTED,
    WILL_NOT_RUN,
    if_started_option,
    in_progress,
    reusable,
)
from .former_names import lookups_for_all_names

#: The duplicates of each job of an enqueue, oldest first.
DuplicatesByRequest = Mapping[EnqueueRequest, Sequence[Duplicate]]


class DuplicateSearch:
    """Finds the duplicates for one enqueue, and remembers those that it has seen.

    A duplicate that runs and finishes between two searches still counts as started. Otherwise
    waiting for a short job would turn ``if_started="skip"`` into a second job.
    """

    def __init__(self, connection: BaseDatabaseWrapper) -> None:
        self._connection = connection
        #: The ids that earlier searches have found, by the hash of their key (``key_gate``).
        self._seen_ids: defaultdict[str, set[JobId]] = defaultdict(set)

    def find(
        self, requests: Sequence[EnqueueRequest], *, starts_within: timedelta
    ) -> DuplicatesByRequest:
        """Return the duplicates of the requests that have some.

        A job that was claimed less than ``starts_within`` ago has the state "claimed".
        """
        unfinished = self._find_unfinished(requests, starts_within)
        finished = self._find_just_finished(job_rows(requests), unfinished)
        by_request = defaultdict(list)
        for duplicate in sorted(unfinished + finished, key=attrgetter("id")):
            by_request[at_position(requests, duplicate.position)].append(duplicate)
        return {
            request: self._mark_dependents(duplicates)
            for request, duplicates in by_request.items()
        }

    def _find_unfinished(
        self, requests: Sequence[EnqueueRequest], starts_within: timedelta
    ) -> list[Duplicate]:
        """Read the unfinished duplicates, each with the position of its request, from 1."""
        running = running_job()
        # A job that was renamed has a lookup for each of its former names too.
        lookups = lookups_for_all_names(requests)
        positions = {request: position for position, request in enumerate(requests, 1)}
        rows = find_duplicates(
            self._connection,
            [lookup.job for lookup in lookups],
            starts_within=starts_within,
            own_id=running.id if running else None,
        )
        successor_ids = {row.id for row in rows if row.state == "successor"}
        successor_states = read_outgoing(self._connection, successor_ids)
        duplicates = []
        for row in rows:
            lookup = at_position(lookups, row.position)
            # An entry in the unique index under a former name isn't in the new job's way.
            has_current_name = lookup.job is lookup.request.job
            holds_key = row.holds_key and has_current_name
            state = row.state
            if state == "successor":
                state = _state_for_successor(lookup.job, successor_states.get(row.id))
            position = positions[lookup.request]
            duplicates.append(replace(row, position=position, state=state, holds_key=holds_key))
        return duplicates

    def _find_just_finished(
        self, jobs: Sequence[NewJob], unfinished: Sequence[Duplicate]
    ) -> list[Duplicate]:
        """Return the duplicates that an earlier search saw, and that have since run and ended."""
        seen_ids_per_job = [self._seen_ids[key_gate(job)] for job in jobs]
        for duplicate in unfinished:
            at_position(seen_ids_per_job, duplicate.position).add(duplicate.id)
        positions_by_id = {}
        for position, seen_ids in enumerate(seen_ids_per_job, 1):
            for job_id in seen_ids:
                positions_by_id[job_id] = position
        gone_ids = positions_by_id.keys() - {duplicate.id for duplicate in unfinished}
        if not gone_ids:
            return []
        return [
            Duplicate(positions_by_id[job_id], job_id, JUST_FINISHED)
            for job_id in find_started(self._connection, gone_ids)
        ]

    def _mark_dependents(self, duplicates: list[Duplicate]) -> list[Duplicate]:
        """Change the state of the duplicates that depend on one that has started."""
        reusable_ids = [duplicate.id for duplicate in reusable(duplicates)]
        started_ids = [duplicate.id for duplicate in in_progress(duplicates)]
        if not (reusable_ids and started_ids):
            return duplicates
        dependent_ids = find_followers(self._connection, reusable_ids, started_ids)
        marked = []
        for duplicate in duplicates:
            if duplicate.id in dependent_ids:
                marked.append(replace(duplicate, state=BEHIND_STARTED_DUPLICATE))
            else:
                marked.append(duplicate)
        return marked


def _state_for_successor(job: NewJob, successor_state: HolderState | None) -> str:
    """Return the state in which ``job`` treats a duplicate that is a successor.

    A *successor* was enqueued while another job with the key, its *predecessor*, was being
    cancelled. It runs only if the predecessor doesn't complete after all (restarts.py).
    """
    if successor_state is HolderState.UNNEEDED:
        # The predecessor has completed.
        return WILL_NOT_RUN
    if successor_state is HolderState.STANDBY and if_started_option(job) == "enqueue":
        # The predecessor is still running. This enqueue supersedes it, so its outcome no longer
        # counts. In this state, the successor that waits for that outcome is superseded too.
        return BETWEEN_ATTEMPTS
    return NOT_STARTED
