"""A success under a cap is recorded with the next claim, or else left to the finisher."""

from __future__ import annotations

import threading

import psycopg
import pytest

from django_pgjobs.states import Outcome
from django_pgjobs.store.connections.sessions import SessionOptions, connect
from django_pgjobs.store.finish import Ending, Recorded, Success
from django_pgjobs.worker.attempts import Attempt, AttemptsInFlight, context_of
from django_pgjobs.worker.capacity import Load
from django_pgjobs.worker.finish.handover import Handover
from tests.invariants import check_invariants
from tests.worker.claims import claimer, configure, fill

WORKER = "worker-a"


class CappedSlot:
    """A tenant with a cap of one and three jobs, of which the first runs."""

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
def slot(connection, request):
    with connect("default", "pgjobs test", SessionOptions(keeps_state=request.param)) as session:
        yield CappedSlot(session)


def test_the_next_job_is_claimed_in_the_transaction_of_the_success(connection, slot):
    (successor,) = slot.hand_over()

    query = """
        SELECT old.result, old.xmin = new.xmin FROM jobs_completed AS old, jobs_active AS new
        WHERE new.id = %s
    """
    assert connection.execute(query, [successor.id]).fetchall() == [(7, True)]
    assert slot.finished == [Recorded(*slot.attempt.key)]
    assert slot.attempt.has_successor
    assert check_invariants(connection) == []


def test_a_slot_without_a_successor_is_free_for_other_workers(connection, slot):
    configure(connection, 1, cap=0)
    in_flight = AttemptsInFlight({"threads": Load(1)})
    in_flight.add([slot.attempt])

    assert slot.hand_over() == []

    assert slot.finished == [Recorded(*slot.attempt.key)]
    in_flight.remove([slot.attempt])
    assert in_flight.below_caps == {1}


def test_a_job_that_was_to_be_cancelled_is_counted_as_cancelled(connection, slot):
    connection.execute("UPDATE jobs_active SET cancel_requested = true WHERE status = 'running'")

    assert slot.hand_over()

    assert slot.finished == [Recorded(*slot.attempt.key, None, "cancelled")]


def test_after_a_lost_lease_nothing_is_recorded_and_the_cap_holds(connection, slot):
    connection.execute("UPDATE jobs_active SET fence_token = 1 WHERE status = 'running'")

    assert slot.hand_over() == []

    assert slot.finished == [slot.success]


def test_a_locked_row_is_left_to_the_finisher_and_others_are_claimed(connection, slot):
    fill(connection, 2, 1)

    with connection.transaction():
        connection.execute("SELECT FROM jobs_active WHERE status = 'running' FOR UPDATE")
        jobs = slot.hand_over()

    assert [job.tenant_id for job in jobs] == [2]
    assert slot.finished == [slot.success]


def test_a_result_that_the_server_rejects_is_left_to_the_finisher(slot):
    slot.success.result = '"\\u0000"'

    assert slot.hand_over() == []

    assert slot.finished == [slot.success]


def test_a_broken_connection_raises_and_loses_no_success(connection, slot):
    connection.execute("SELECT pg_terminate_backend(%s, 20000)", [slot.session.info.backend_pid])

    with pytest.raises(psycopg.OperationalError) as raised:
        slot.hand_over()
    slot.handover.pass_on()

    assert "connection is closed" not in str(raised.value)
    assert slot.finished == [slot.success]


def test_a_claimer_that_does_not_claim_passes_the_success_on(slot):
    slot.handover.offer(slot.attempt, slot.success)
    slot.handover.take()

    slot.handover.pass_on()

    assert slot.finished == [slot.success]


def test_nothing_waits_for_a_claimer_that_has_paused(slot):
    slot.handover.offer(slot.attempt, slot.success)

    slot.handover.close()

    assert slot.finished == [slot.success]
    assert not slot.handover.offer(slot.attempt, slot.success)


def test_only_one_success_of_a_job_under_a_cap_is_accepted(slot):
    offer, attempt = slot.handover.offer, slot.attempt

    assert not offer(attempt, Ending(id=attempt.job.id, fence_token=1, outcome=Outcome.FAILED))
    attempt.job.is_capped = False
    assert not offer(attempt, slot.success)
    attempt.job.is_capped = True
    assert offer(attempt, slot.success)
    assert not offer(attempt, Success(attempt.job.id, 1, None))


def test_an_offer_that_the_claimer_neglects_goes_to_the_finisher(slot):
    slot.handover.offer(slot.attempt, slot.success)

    slot.handover.close_if_neglected()
    assert slot.finished == []
    slot.handover.close_if_neglected()

    assert slot.finished == [slot.success]
