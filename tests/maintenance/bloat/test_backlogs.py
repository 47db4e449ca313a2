"""A backlog that is too long to be moved while something holds back vacuum."""

from __future__ import annotations

import pytest

from django_pgjobs.maintenance.bloat.pending_epochs import MAX_KEPT
from django_pgjobs.models import ActiveJob
from django_pgjobs.store.maintenance.epochs import (
    move_epoch,
    read_epochs,
    use_floors,
    write_floors,
)
from tests import factories
from tests.fixtures.database import empty_rows
from tests.maintenance.held_vacuum import ENQUEUE, claims, forgotten, keep, keeper, live
from tests.store import calls

__all__ = ["forgotten", "keep"]


#: More than the claims that the tests' keepers put up with.
LONG = 30


def kept(connection) -> int:
    return read_epochs(connection).kept


def generation(connection) -> int:
    return read_epochs(connection).floors


def claim(connection, limit: int) -> list[int]:
    return [job.id for job in calls.claim_jobs(connection, limit=limit).jobs]


def keep_backlog(keep, connection) -> None:
    """Create a long backlog, and make the keeper keep its epoch."""
    factories.pending_jobs(LONG)
    claims(connection, 20)
    keep.run_once(connection, batch_size=100)
    assert live(connection) == (2, 2)


def test_a_long_backlog_stays_in_its_epoch_and_is_claimed_from_there(connection, keep):
    keep_backlog(keep, connection)

    assert set(ActiveJob.objects.values_list("epoch", flat=True)) == {1}
    assert kept(connection) == 1
    assert len(claim(connection, LONG)) == LONG


def test_a_short_backlog_is_moved(connection, keep):
    factories.pending_jobs(15)
    claims(connection, 20)

    keep.run_once(connection, batch_size=100)

    assert set(ActiveJob.objects.values_list("epoch", flat=True)) == {2}
    assert kept(connection) == 0


@pytest.mark.slow
def test_another_epoch_is_kept_after_four_times_as_many_claims(connection, keep):
    keep_backlog(keep, connection)
    factories.pending_jobs(2 * LONG)
    claims(connection, LONG)

    keep.run_once(connection, batch_size=100)
    assert (live(connection), kept(connection)) == ((2, 2), 1)
    claims(connection, LONG)
    keep.run_once(connection, batch_size=100)

    assert (live(connection), kept(connection)) == ((3, 3), 2)


def test_the_number_of_kept_epochs_is_bounded(connection, keep):
    for _ in range(MAX_KEPT):
        factories.pending_job()
        written = write_floors(connection, epoch=move_epoch(connection))
        use_floors(connection, generation=written.generation)
        connection.execute("SELECT setval('jobs_epoch_low', last_value) FROM jobs_epoch")
    low = live(connection)
    keep.run_once(connection, batch_size=100)
    factories.pending_jobs(LONG)

    claims(connection, LONG)
    keep.run_once(connection, batch_size=100)

    assert (live(connection), kept(connection)) == (low, MAX_KEPT)


def test_floors_are_rewritten_after_claims(connection, keep):
    keep_backlog(keep, connection)
    before = generation(connection)
    keep.run_once(connection, batch_size=100)
    assert generation(connection) == before

    claim(connection, 12)
    keep.run_once(connection, batch_size=100)

    assert generation(connection) == before + 1
    assert factories.query_value("SELECT count(DISTINCT generation) FROM claim_floors") == 1


@pytest.mark.slow
def test_a_fully_claimed_epoch_is_no_longer_kept(connection, keep):
    keep_backlog(keep, connection)
    claim(connection, LONG - 1)
    keep.run_once(connection, batch_size=100)
    claim(connection, 1)
    # One run sees the claim, the next one that there are no more.
    for _ in range(2):
        keep.run_once(connection, batch_size=100)

    assert kept(connection) == 0
    assert factories.query_value("SELECT count(*) FROM claim_floors") == 0


def test_a_late_commit_below_the_floors_is_found(connect, connection, keep):
    producer = connect()
    producer.execute("BEGIN")
    (late,) = producer.execute(ENQUEUE).fetchone()
    keep_backlog(keep, connection)
    claim(connection, LONG)
    keep.run_once(connection, batch_size=100)
    producer.execute("COMMIT")
    assert claim(connection, 1) == []

    assert keep.run_once(connection, batch_size=100).touched == [late]

    assert claim(connection, 1) == [late]


def test_another_process_continues_with_a_started_epoch(connection, keep):
    factories.pending_jobs(LONG)
    move_epoch(connection)
    other = keeper()

    other.run_once(connection, batch_size=100)

    assert (live(connection), kept(connection)) == ((2, 2), 1)
    assert len(claim(connection, LONG)) == LONG


def test_another_process_continues_with_unused_floors(connection, keep):
    factories.pending_jobs(LONG)
    write_floors(connection, epoch=move_epoch(connection))
    other = keeper()

    other.run_once(connection, batch_size=100)

    assert (live(connection), kept(connection)) == ((2, 2), 1)
    assert len(claim(connection, LONG)) == LONG


def test_finding_the_floors_of_another_process_causes_a_full_scan(connection, keep):
    """A leader that was paused has written outdated floors."""
    keep_backlog(keep, connection)
    use_floors(connection, generation=generation(connection) + 5)
    assert claim(connection, 1) == []

    found = keep.run_once(connection, batch_size=100).touched

    assert len(found) == LONG
    stray = factories.pending_job(epoch=1)
    assert stray.id not in keep.run_once(connection, batch_size=100).touched


def test_nothing_is_left_for_the_next_test(connection, keep):
    keep_backlog(keep, connection)

    empty_rows(connection)

    assert (live(connection), kept(connection), generation(connection)) == ((1, 1), 0, 1)
