"""Orphaned claims, whose response was lost."""

from __future__ import annotations

from datetime import timedelta

from django_pgjobs.worker.claim.orphans import OrphanedClaims
from tests import factories
from tests.factories import WORKER
from tests.invariants import check_invariants
from tests.store.calls import BACKOFF, claim_jobs


def orphans():
    return OrphanedClaims(worker_id=WORKER, **BACKOFF, statement_timeout=timedelta(minutes=5))


def test_orphans_are_requeued_without_counting_the_attempt(connection):
    job = factories.pending_job()
    claim_jobs(connection)
    orphaned = orphans()
    orphaned.note_error()

    assert orphaned.is_due
    assert orphaned.release(connection, []) == [job.id]

    job.refresh_from_db()
    assert (job.status, job.attempt, job.claims, job.locked_by) == ("pending", 0, 1, None)
    assert check_invariants(connection) == []


def test_attempts_in_flight_are_left_alone(connection):
    factories.pending_job()
    (claimed,) = claim_jobs(connection).jobs
    orphaned = orphans()
    orphaned.note_error()

    assert orphaned.release(connection, [claimed.fence_token]) == []


def test_without_an_error_there_is_nothing_to_search_for():
    assert not orphans().is_due


def test_the_next_search_is_due_when_no_statement_can_go_on(connection):
    orphaned = orphans()
    orphaned.note_error()

    orphaned.release(connection, [])

    orphaned._search_at = [at - 300.0 for at in orphaned._search_at]
    assert not orphaned.is_due
    orphaned._search_at = [at - 300.0 for at in orphaned._search_at]
    assert orphaned.is_due
    orphaned.release(connection, [])
    assert not orphaned.is_due
