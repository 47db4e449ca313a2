"""Orphaned claims, whose response was lost."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from django_pgjobs.worker.attempts import AttemptsInFlight
from django_pgjobs.worker.claim import chores
from tests import factories
from tests.invariants import check_invariants
from tests.store.calls import claim_jobs
from tests.worker.claims import orphans


def test_orphans_are_requeued_without_counting_the_attempt(connection):
    job = factories.pending_job()
    claim_jobs(connection)

    assert orphans().requeue(connection, []) == [job.id]

    job.refresh_from_db()
    assert (job.status, job.attempt, job.claims, job.locked_by) == ("pending", 0, 1, None)
    assert check_invariants(connection) == []


def test_attempts_in_flight_are_left_alone(connection):
    factories.pending_job()
    (claimed,) = claim_jobs(connection).jobs

    assert orphans().requeue(connection, [claimed.fence_token]) == []


@pytest.mark.parametrize("has_failed", [False, True])
def test_an_error_causes_a_search_and_another_when_no_statement_can_go_on(
    connection, monkeypatch, has_failed
):
    orphaned, found = orphans(), []
    monkeypatch.setattr(chores, "monotonic", lambda: 0.0)
    if has_failed:
        orphaned.note_error()

    for now in (0, 300, 600, 900):
        job = factories.pending_job()
        claim_jobs(connection)
        monkeypatch.setattr(chores, "monotonic", lambda now=now: now)
        orphaned.requeue_if_due(SimpleNamespace(connection=connection), AttemptsInFlight({}))
        job.refresh_from_db()
        found.append(job.status == "pending")

    assert found == [has_failed, False, has_failed, False]


def test_a_search_goes_on_while_it_finds_as_many_orphans_as_it_can_take(session, monkeypatch):
    monkeypatch.setattr(chores, "_MAX_ORPHANS", 2)
    factories.pending_jobs(3)
    claim_jobs(session.connection)
    orphaned = orphans()
    orphaned.note_error()

    for _ in range(2):
        orphaned.requeue_if_due(session, AttemptsInFlight({}))

    assert len(claim_jobs(session.connection).jobs) == 3
