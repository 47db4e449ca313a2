"""A success under a cap is recorded with the next claim, or else left to the finisher."""

from __future__ import annotations

import threading

import psycopg
import pytest

from django_pgjobs.states import Outcome
from django_pgjobs.store.connections.sessions import SessionOptions, connect
from django_pgjobs.store.finish import Ending, Recorded, Success
from django_pgjobs.worker.attempts import Attempt, AttemptsInHand, context_of
from django_pgjobs.worker.capacity import Load
from django_pgjobs.worker.finish.handover import Handover
from tests.invariants import check_invariants
from tests.worker.claims import claimer, configure, fill

WORKER = "worker-a"


class Place:
    """A tenant with one place and three jobs, of which the first runs."""

    def __init__(self, session) -> None:
        configure(session, 1, cap=1)
        fill(session, 1, 3)
        self.session = session
        self.walker = claimer(WORKER)
        self.finished = []
        self.woken = threading.Event()
        self.handover = Handover(WORKER, self.woken.set, lambda one: self.finished.append(one[1]))
        self.handover.open()
        (job,) = self.walker.claim(session, 5)
        self.attempt = Attempt(job, context_of(job, WORKER, threading.Event()), "threads")
        self.success = Success(*self.attempt.key, "7")

    def hand_over(self) -> list:
        """Do as the handler's thread and the claimer; return the claimed jobs."""
        assert self.handover.offer(self.attempt, self.success)
        assert self.woken.is_set()
        assert self.handover.take()
        jobs = self.walker.claim(self.handover.completing(self.session), 5)
        self.handover.pass_on(jobs)
        return jobs


@pytest.fixture(params=[True, False], ids=["direct", "as through a pooler"])
def place(connection, request):
    with connect("default", "pgjobs test", SessionOptions(keeps_state=request.param)) as session:
        yield Place(session)


def test_the_next_job_is_claimed_in_the_transaction_of_the_success(connection, place):
    (successor,) = place.hand_over()

    query = """
        SELECT old.result, old.xmin = new.xmin FROM jobs_completed AS old, jobs_active AS new
        WHERE new.id = %s
    """
    assert connection.execute(query, [successor.id]).fetchall() == [(7, True)]
    assert place.finished == [Recorded(*place.attempt.key)]
    assert place.attempt.has_successor
    assert check_invariants(connection) == []


def test_a_place_without_a_successor_is_free_for_other_workers(connection, place):
    configure(connection, 1, cap=0)
    in_flight = AttemptsInHand({"threads": Load(1)})
    in_flight.add([place.attempt])

    assert place.hand_over() == []

    assert place.finished == [Recorded(*place.attempt.key)]
    in_flight.remove([place.attempt])
    assert in_flight.below_caps == {1}


def test_a_job_that_was_to_be_cancelled_is_counted_as_cancelled(connection, place):
    connection.execute("UPDATE jobs_active SET cancel_requested = true WHERE status = 'running'")

    assert place.hand_over()

    assert place.finished == [Recorded(*place.attempt.key, None, "cancelled")]


def test_after_a_lost_lease_nothing_is_recorded_and_the_cap_holds(connection, place):
    connection.execute("UPDATE jobs_active SET fence_token = 1 WHERE status = 'running'")

    assert place.hand_over() == []

    assert place.finished == [place.success]


def test_a_locked_row_is_left_to_the_finisher_and_others_are_claimed(connection, place):
    fill(connection, 2, 1)

    with connection.transaction():
        connection.execute("SELECT FROM jobs_active WHERE status = 'running' FOR UPDATE")
        jobs = place.hand_over()

    assert [job.tenant_id for job in jobs] == [2]
    assert place.finished == [place.success]


def test_a_result_that_the_server_refuses_is_left_to_the_finisher(place):
    place.success.result = '"\\u0000"'

    assert place.hand_over() == []

    assert place.finished == [place.success]


def test_a_broken_connection_is_told_and_loses_no_success(connection, place):
    connection.execute("SELECT pg_terminate_backend(%s, 20000)", [place.session.info.backend_pid])

    with pytest.raises(psycopg.OperationalError) as raised:
        place.hand_over()
    place.handover.pass_on()

    assert "connection is closed" not in str(raised.value)
    assert place.finished == [place.success]


def test_a_claimer_that_does_not_claim_passes_the_success_on(place):
    place.handover.offer(place.attempt, place.success)
    place.handover.take()

    place.handover.pass_on()

    assert place.finished == [place.success]


def test_nothing_waits_for_a_claimer_that_has_paused(place):
    place.handover.offer(place.attempt, place.success)

    place.handover.close()

    assert place.finished == [place.success]
    assert not place.handover.offer(place.attempt, place.success)


def test_only_one_success_of_a_job_under_a_cap_is_accepted(place):
    offer, attempt = place.handover.offer, place.attempt

    assert not offer(attempt, Ending(id=attempt.job.id, fence_token=1, outcome=Outcome.FAILED))
    attempt.job.is_capped = False
    assert not offer(attempt, place.success)
    attempt.job.is_capped = True
    assert offer(attempt, place.success)
    assert not offer(attempt, Success(attempt.job.id, 1, None))


def test_an_offer_that_the_claimer_neglects_goes_to_the_finisher(place):
    place.handover.offer(place.attempt, place.success)

    place.handover.close_if_neglected()
    assert place.finished == []
    place.handover.close_if_neglected()

    assert place.finished == [place.success]
