"""Keep ``replace`` from missing a duplicate that its transaction's snapshot hides.

At REPEATABLE READ or above, a transaction can't see a job that was committed after it began.
Usually the unique index reveals that job anyway, with a serialization failure. But a job that has
dependencies isn't in the index under its plain key (unique.py).

So the enqueue of such a job also writes a *marker* row for the key. A replace tries to insert the
same row, which causes the serialization failure. Concurrent enqueues write their markers under
different numbers, called *slots*, so that they don't wait for each other.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from django.db import transaction
from django.db.backends.base.base import BaseDatabaseWrapper

from ...store.enqueue import NewJob
from ...store.keys.unique_keys import list_marker_slots, probe_sharers
from .key_order import ContendedKeyError, wait_for_keys, without_waiting


def check_for_hidden_duplicates(connection: BaseDatabaseWrapper, jobs: Sequence[NewJob]) -> None:
    """Raise a serialization failure if the snapshot hides the marker of one of these jobs' keys.

    Markers aren't written in key order (key_order.py), so call this before taking any key.
    """
    if jobs and (slots := list_marker_slots(connection)):
        _check_markers(connection, jobs, slots)


def _check_markers(
    connection: BaseDatabaseWrapper, jobs: Sequence[NewJob], slots: list[int]
) -> None:
    # probe_sharers() is the insert that collides with a marker. Run it for all markers at once.
    # That works unless an open transaction is writing one of them.
    with suppress(ContendedKeyError), transaction.atomic(using=connection.alias):
        with without_waiting(connection):
            wait_for_keys(connection, partial(probe_sharers, slots=slots), jobs)
        return
    # Waiting for several markers could deadlock. Narrow them down, and wait for one at a time.
    if len(jobs) > 1:
        middle = len(jobs) // 2
        _check_markers(connection, jobs[:middle], slots)
        _check_markers(connection, jobs[middle:], slots)
    else:
        for slot in slots:
            wait_for_keys(connection, partial(probe_sharers, slots=[slot]), jobs)
