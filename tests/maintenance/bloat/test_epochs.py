"""New epochs while something holds back vacuum."""

from __future__ import annotations

import pytest

from django_pgjobs.models import ActiveJob
from django_pgjobs.store.enqueue import reserve_ids
from django_pgjobs.store.maintenance.epochs import list_writers
from tests import factories
from tests.maintenance.held_vacuum import ENQUEUE, claims, forgotten, keeper, live, running

pytestmark = pytest.mark.quick

__all__ = ["forgotten"]


def test_a_free_horizon_needs_no_new_epoch(connection):
    keep = keeper()
    for _ in range(3):
        keep.run_once(connection, batch_size=100)
        claims(connection, 50)
        # Any commit lets the horizon advance.
        factories.pending_job()

    assert live(connection) == (1, 1)


def test_a_pinned_horizon_and_enough_claims_start_a_new_epoch(connection, forgotten):
    keep = keeper()
    keep.run_once(connection, batch_size=100)
    claims(connection, 20)

    keep.run_once(connection, batch_size=100)

    assert live(connection) == (2, 2)


def test_few_claims_are_not_worth_a_new_epoch(connection, forgotten):
    keep = keeper(claims_per_epoch=1000)
    keep.run_once(connection, batch_size=100)
    claims(connection, 20)

    keep.run_once(connection, batch_size=100)

    assert live(connection) == (1, 1)


def test_remaining_rows_are_moved_in_batches_before_the_old_epoch_is_dropped(
    connection, forgotten
):
    keep = keeper()
    keep.run_once(connection, batch_size=100)
    factories.pending_jobs(4)
    factories.running_job()
    claims(connection, 20)

    first = keep.run_once(connection, batch_size=3)
    assert (len(first.touched), first.is_full, live(connection)) == (4, True, (1, 2))
    assert first.max_sleep == 0
    keep.run_once(connection, batch_size=3)

    assert live(connection) == running(connection) == (2, 2)
    assert set(ActiveJob.objects.values_list("epoch", flat=True)) == {2}


def test_a_commit_into_a_dropped_epoch_is_found(connect, connection, forgotten):
    keep, producer = keeper(), connect()
    keep.run_once(connection, batch_size=100)
    producer.execute("BEGIN")
    (late,) = producer.execute(ENQUEUE).fetchone()
    claims(connection, 20)
    keep.run_once(connection, batch_size=100)
    assert live(connection) == (2, 2)
    assert keep.run_once(connection, batch_size=100).touched == []
    producer.execute("COMMIT")

    report = keep.run_once(connection, batch_size=100)

    assert report.touched == [late]
    assert ActiveJob.objects.get().epoch == 2


def test_a_late_commit_is_found_by_a_process_that_knows_nothing_of_the_move(
    connect, connection, forgotten
):
    keep, producer = keeper(), connect()
    keep.run_once(connection, batch_size=100)
    producer.execute("BEGIN")
    (late,) = producer.execute(ENQUEUE).fetchone()
    claims(connection, 20)
    keep.run_once(connection, batch_size=100)
    other = keeper()
    other.run_once(connection, batch_size=100)
    producer.execute("COMMIT")

    assert other.run_once(connection, batch_size=100).touched == [late]


def test_a_late_commit_is_found_by_a_process_that_was_leader_before_the_move(
    connect, connection, forgotten
):
    """It becomes the leader again after the process that moved the epoch has died."""
    keep, before, producer = keeper(), keeper(), connect()
    before.run_once(connection, batch_size=100)
    keep.run_once(connection, batch_size=100)
    producer.execute("BEGIN")
    (late,) = producer.execute(ENQUEUE).fetchone()
    claims(connection, 20)
    keep.run_once(connection, batch_size=100)
    assert live(connection) == (2, 2)
    before.run_once(connection, batch_size=100)
    producer.execute("COMMIT")

    assert before.run_once(connection, batch_size=100).touched == [late]


def test_a_copy_is_known_as_a_writer_before_it_reads_the_epoch(connect, connection):
    producer = connect()
    with producer.transaction():
        reserve_ids(producer, count=1)
        writers = list_writers(connection)

    assert len(writers) == 1
    assert list_writers(connection) == frozenset()


def test_old_epochs_are_not_scanned_repeatedly(connection, forgotten):
    """A row that no known transaction could have written there is not found."""
    keep = keeper()
    keep.run_once(connection, batch_size=100)
    claims(connection, 20)
    keep.run_once(connection, batch_size=100)
    stray = factories.pending_job(epoch=1)

    assert keep.run_once(connection, batch_size=100).touched == []
    assert keeper().run_once(connection, batch_size=100).touched == [stray.id]


def test_rows_of_an_epoch_that_does_not_exist_are_found(connection):
    """As after a restore that brought back the tables and not the sequences."""
    stray = factories.pending_job(epoch=77)

    keeper().run_once(connection, batch_size=100)

    stray.refresh_from_db()
    assert stray.epoch == 1


def test_a_transaction_that_has_written_pins_the_horizon_too(connect, connection):
    other = connect()
    other.execute("BEGIN")
    other.execute("SELECT pg_current_xact_id()")
    keep = keeper()
    keep.run_once(connection, batch_size=100)
    claims(connection, 20)

    keep.run_once(connection, batch_size=100)

    assert live(connection) == (2, 2)


def test_a_transaction_that_has_written_pins_the_horizon_while_others_write(connect, connection):
    other, writer = connect(), connect()
    for began in (writer, other):
        began.execute("BEGIN")
        began.execute("SELECT pg_current_xact_id()")
    keep = keeper()
    keep.run_once(connection, batch_size=100)
    writer.execute("COMMIT")
    claims(connection, 20)

    keep.run_once(connection, batch_size=100)

    assert live(connection) == (2, 2)


@pytest.mark.parametrize(
    ("create", "sequence"),
    [(factories.pending_job, "jobs_epoch"), (factories.running_job, "jobs_running_epoch")],
)
def test_rows_below_the_lowest_epoch_are_moved_in_batches(connection, create, sequence):
    keep, jobs = keeper(), [create().id, create().id]
    connection.execute(f"SELECT setval('{sequence}', 3), setval('{sequence}_low', 3)")

    reports = [keep.run_once(connection, batch_size=1) for _ in range(3)]

    assert [report.is_full for report in reports] == [True, True, False]
    assert sorted(one for report in reports for one in report.touched) == jobs


def test_each_late_commit_is_found_while_others_are_still_open(connect, connection):
    keep, producers = keeper(), [connect(autocommit=False) for _ in range(2)]
    jobs = [producer.execute(ENQUEUE).fetchone()[0] for producer in producers]
    connection.execute("SELECT setval('jobs_epoch', 2)")
    keep.run_once(connection, batch_size=100)

    for producer, job_id in zip(producers, jobs, strict=True):
        producer.commit()
        assert keep.run_once(connection, batch_size=100).touched == [job_id]
