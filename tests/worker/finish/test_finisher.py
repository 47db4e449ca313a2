"""Outcomes are written in batches."""

from __future__ import annotations

from contextlib import closing

import pytest
from psycopg import errors

from django_pgjobs import enqueue_batch, operations, signals
from django_pgjobs.arguments.payloads import not_stored_reason
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.handler.output import START, Output
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.states import EXPECTED_FINGERPRINT, Outcome
from django_pgjobs.store.connections.sessions import Session
from django_pgjobs.store.finish.finishing import RecordedSuccess, Success, UnsuccessfulEnding
from django_pgjobs.worker.attempts import AttemptsInFlight
from django_pgjobs.worker.capacity import PoolLoad
from django_pgjobs.worker.run.atomic import run_atomically
from django_pgjobs.worker.unblocker import Unblocker
from tests import factories
from tests.app.jobs import noop
from tests.store.calls import complete
from tests.store.rows import blocked_job, pending_ids, select
from tests.worker.finishing import claim, ending_of, new_finisher, split, write

pytestmark = pytest.mark.quick


@pytest.fixture
def lost():
    """Return the tokens of the attempts that were reported as lost."""
    tokens = []

    def note(*, fence_token, **kwargs):
        tokens.append(fence_token)

    signals.lease_lost.connect(note)
    yield tokens
    signals.lease_lost.disconnect(note)


def test_an_old_attempt_is_told_from_the_new_one_of_its_job(connection, lost):
    in_flight = AttemptsInFlight({"threads": PoolLoad(10)})
    factories.pending_job()
    old = claim(connection)
    # Its lease was lost, and the same worker claims the job again.
    connection.execute(
        "UPDATE jobs_active SET status = 'pending', locked_by = NULL, locked_at = NULL, "
        "lease_expires = NULL, fence_token = NULL"
    )
    new = claim(connection)
    in_flight.add([old, new])

    write(in_flight, [(old, Success(*old.key, None)), (new, Success(*new.key, None))])

    assert lost == [old.job.fence_token]
    assert (old.is_lost, new.is_lost) == (True, False)
    assert len(in_flight) == 0
    (token,) = connection.execute("SELECT fence_token FROM jobs_completed").fetchone()
    assert token == new.job.fence_token


def test_a_result_that_the_server_rejects_leaves_a_note_and_the_success(connection):
    in_flight = AttemptsInFlight({"threads": PoolLoad(10)})
    factories.pending_job()
    refused = claim(connection)
    factories.pending_job()
    kept = claim(connection)
    in_flight.add([refused, kept])

    write(
        in_flight, [(refused, Success(*refused.key, '"\\u0000"')), (kept, Success(*kept.key, "7"))]
    )

    jobs = CompletedJob.objects.in_bulk()
    assert "database" in not_stored_reason(jobs[refused.job.id].result)
    assert (jobs[refused.job.id].status, jobs[kept.job.id].result) == ("completed", 7)


def test_an_attempt_that_was_never_in_flight_frees_no_slot(connection):
    """A job that its limits refuse is released before it gets one, and its row may be locked."""
    load = PoolLoad(10)
    in_flight = AttemptsInFlight({"threads": load})
    factories.pending_job()
    begun = claim(connection)
    factories.pending_job()
    refused = claim(connection)
    in_flight.add([begun])

    in_flight.free_slots([refused])

    assert load.free == 9


@pytest.mark.parametrize(
    ("ids", "parts"),
    [
        ([], []),
        ([1, 2, 3], [[1, 2, 3]]),
        ([1, 1, 2], [[1], [1, 2]]),
        ([1, 2, 1, 2, 1], [[1, 2], [1, 2], [1]]),
    ],
)
def test_no_part_of_a_batch_has_two_attempts_of_one_job(ids, parts):
    assert split([(job_id, None) for job_id in ids]) == parts


def test_successes_and_failures_are_written_by_statements_of_their_own():
    failure = UnsuccessfulEnding(id=0, fence_token=0, outcome=Outcome.FAILED)

    assert split([(1, None), (2, failure), (3, None)]) == [[1, 3], [2]]


def test_an_error_that_the_encoding_lacks_is_recorded_with_escapes(connection):
    factories.pending_job(max_attempts=1)
    attempt = claim(connection)
    job_id, token = attempt.key
    texts = dict.fromkeys(["error_class", "error_message", "traceback", "log"], "5 €")
    failure = UnsuccessfulEnding(id=job_id, fence_token=token, outcome=Outcome.FAILED, **texts)
    connection.execute(
        "ALTER TABLE job_attempts ADD CONSTRAINT latin1 "
        "CHECK (convert_to(error_message, 'LATIN1') <> '')"
    )
    try:
        write(AttemptsInFlight({"threads": PoolLoad(10)}), [(attempt, failure)])
    finally:
        connection.execute("ALTER TABLE job_attempts DROP CONSTRAINT latin1")

    assert CompletedJob.objects.get().error_message == r"5 \u20ac"
    assert select(", ".join(texts), "job_attempts") == [(r"5 \u20ac",) * 4]


@pytest.fixture
def load():
    return PoolLoad(10)


@pytest.fixture
def in_flight(load):
    return AttemptsInFlight({"threads": load})


@pytest.fixture
def finisher(tables, in_flight, monkeypatch):
    """Return a finisher without a thread, which doesn't wait for locked rows."""
    monkeypatch.setattr("django_pgjobs.worker.finish.finisher.RETRY_LOCKED_EVERY", 0)
    with closing(Session("default", "pgjobs test")) as session:
        session.connection.execute("SET lock_timeout = '10ms'")
        yield new_finisher(in_flight, session)


@pytest.fixture
def start(connection, in_flight):
    """Return a function that puts the attempt of a new job in flight."""

    def start(**fields):
        factories.pending_job(**fields)
        attempt = claim(connection)
        in_flight.add([attempt])
        return attempt

    return start


def test_outcomes_of_locked_jobs_are_written_later_and_delay_no_others(
    connection, finisher, start, in_flight, load
):
    first, second, unlocked = start(), start(), start()
    with connection.transaction():
        connection.execute("SELECT FROM jobs_active WHERE id <> %s FOR UPDATE", [unlocked.job.id])
        for batch in ([first, unlocked], [second]):
            for attempt in batch:
                finisher.submit(attempt, Success(*attempt.key, None))
            finisher.take_step()

        assert CompletedJob.objects.get().id == unlocked.job.id
        assert (in_flight.all(), load.free) == ([first, second], 10)

    finisher.take_step()

    assert (CompletedJob.objects.count(), in_flight.all()) == (3, [])


def test_a_stopping_finisher_waits_for_a_locked_job(connection, finisher, start):
    attempt = start()
    finisher.submit(attempt, Success(*attempt.key, None))
    finisher._submitted.put(None)  # As stop() does before it waits for the thread.
    with connection.transaction():
        connection.execute("SELECT FROM jobs_active FOR UPDATE")
        finisher.take_step()

    finisher.take_step()

    assert CompletedJob.objects.get().status == "completed"


def test_an_exhausted_limit_stops_prefetched_jobs_before_it_is_written(finisher, start):
    reporting, limited, other = start(), start(), start()
    limited.job.gates, other.job.gates = ["limit bank"], ["limit mail"]

    finisher.submit(reporting, ending_of(reporting, Outcome.SNOOZED, exhausted_gate="limit bank"))

    assert (limited.may_start, other.may_start) == (False, True)


def test_only_a_last_failure_counts_as_a_death(finisher, start):
    for attempt in (start(max_attempts=1), start(max_attempts=2)):
        finisher.submit(attempt, ending_of(attempt))

    finisher.take_step()

    assert finisher.deaths == 1


@pytest.mark.parametrize("field", ["error_message", "traceback", "log"])
def test_a_failure_is_recorded_without_a_text_that_the_server_rejects(finisher, start, field):
    attempt = start(max_attempts=1)
    finisher.submit(attempt, ending_of(attempt, **{"error_message": "No.", field: "\0"}))

    finisher.take_step()

    assert CompletedJob.objects.get().status == "dead"


@pytest.mark.parametrize("atomic", [False, True])
def test_the_last_job_of_a_batch_unblocks_its_callback(connection, finisher, atomic):
    enqueue_batch([noop.prepare()], on_success=noop.prepare())
    attempt = claim(connection)
    success = run_atomically(attempt, lambda: None) if atomic else Success(*attempt.key, None)
    finisher.submit(attempt, success)

    finisher.take_step()

    assert ActiveJob.objects.get().status == "pending"


def test_a_failure_does_not_count_once_the_breaker_of_its_key_is_open(finisher, start):
    attempt = start()
    attempt.job.breaker = "bank/7"
    factories.BreakerFactory(name="bank/7", keyed_by="bank", job_names=[], state="open")
    finisher.submit(attempt, ending_of(attempt))

    finisher.take_step()

    assert ActiveJob.objects.get().attempt == 0


def test_dependents_that_a_late_cancellation_reaches_are_announced(finisher, connection):
    job, announced = noop.enqueue(), []
    dependent = noop.using(after=job).enqueue()
    cleanup = noop.using(after_ended=dependent).enqueue()
    attempt = claim(connection)
    job.cancel()
    finisher.submit(attempt, Success(*attempt.key, None, overrides_cancellation=True))

    def note(job_ids, **kwargs):
        announced.extend(job_ids)

    signals.jobs_cancelled.connect(note)
    try:
        finisher.take_step()
    finally:
        signals.jobs_cancelled.disconnect(note)

    assert (job.status, announced) == ("completed", [dependent.id])
    assert pending_ids() == [cleanup.id]


def test_an_expected_error_does_not_count_as_a_death(finisher, start):
    attempt = start(max_attempts=1)
    finisher.submit(attempt, ending_of(attempt, fingerprint=EXPECTED_FINGERPRINT))

    finisher.take_step()

    assert (CompletedJob.objects.get().status, finisher.deaths) == ("dead", 0)


def test_a_success_is_recorded_without_a_log_that_the_server_rejects(finisher, start):
    attempt = start()
    finisher.submit(attempt, Success(*attempt.key, "7", log="\0"))

    finisher.take_step()

    assert CompletedJob.objects.get().status == "completed"


def test_outcomes_beyond_a_full_batch_are_written_next(finisher, start, monkeypatch):
    monkeypatch.setattr("django_pgjobs.worker.finish.finisher.BATCH", 2)
    for attempt in (start(), start(), start()):
        finisher.submit(attempt, Success(*attempt.key, None))

    for written in (2, 3):
        finisher.take_step()
        assert CompletedJob.objects.count() == written


def test_a_force_stopped_attempt_is_reported_as_cancelled(finisher, start):
    attempt, reported = start(), []
    attempt.report = reported.append
    operations.force_stop(attempt.job.id)
    finisher.submit(attempt, Success(*attempt.key, None))

    finisher.take_step()

    assert [job.status for job in reported] == ["cancelled"]


def test_a_requeue_that_ends_a_jobs_only_attempt_is_logged(finisher, start, caplog):
    attempt = start(max_attempts=1)
    attempt.outcome = ending_of(attempt, Outcome.RELEASED)
    finisher.submit(attempt, attempt.outcome)

    finisher.take_step()

    assert [one.levelname for one in caplog.records if hasattr(one, "outcome")] == ["ERROR"]


def test_an_outcome_is_kept_while_the_history_is_locked(connection, finisher, start):
    attempt = start()
    finisher.submit(attempt, Success(*attempt.key, "7"))
    with connection.transaction():
        connection.execute("LOCK jobs_completed")
        with pytest.raises(errors.LockNotAvailable):
            finisher.take_step()

    finisher.take_step()

    assert CompletedJob.objects.get().result == 7


def test_atomic_and_ordinary_successes_share_a_batch(connection, finisher, start):
    atomic, ordinary = start(), start()
    complete(connection, atomic.job)
    finisher.submit(atomic, RecordedSuccess(*atomic.key))
    finisher.submit(ordinary, Success(*ordinary.key, None))

    finisher.take_step()

    assert select("status", "jobs_completed") == ["completed"] * 2


def test_attempts_are_measured_by_what_happened_to_them(connection, finisher, start):
    endings = {
        "cancelled": {"is_suspension": True},
        "failed": {"retries_without_counting": True},
        "snoozed": {},
        "suspended": {"is_suspension": True},
    }
    for name, values in endings.items():
        attempt = start(job_name=name)
        attempt.seconds = 0.0
        finisher.submit(attempt, ending_of(attempt, Outcome.SNOOZED, **values))
    ActiveJob.objects.filter(job_name="cancelled").update(cancel_requested=True)

    finisher.take_step()
    finisher._finish_context.measurements.write(connection)

    assert select("job_name, kind", "job_statistics") == [(name, name) for name in endings]


def test_only_recorded_failures_count_for_a_breaker(connection, finisher, start):
    def pay():
        pass

    outcome_counter = finisher._finish_context.outcome_counter
    outcome_counter._registry.add(JobDefinition(name="pay", function=pay, breaker="bank"))
    lost, *others = (start(job_name="pay") for _ in range(3))
    connection.execute("DELETE FROM jobs_active WHERE id = %s", [lost.job.id])
    for attempt in (lost, *others):
        finisher.submit(attempt, ending_of(attempt))

    finisher.take_step()
    outcome_counter.exchange(connection)

    assert select("subject, failures", "outcome_counts") == [("breaker bank", 2)]


def test_a_member_of_a_batch_hands_its_permit_on(finisher, start):
    factories.LimitFactory()
    waiting, preferred = blocked_job("limit bank", queue_name="mail"), []
    finisher._unblocker = Unblocker(lambda queue: preferred.append(queue) or 1, listen=False)
    attempt = start(batch_id=factories.JobBatchFactory().id)
    attempt.job.gates = ["limit bank"]
    finisher.submit(attempt, Success(*attempt.key, None))

    finisher.take_step()

    assert (pending_ids(), preferred) == ([waiting.id], ["mail"])


def test_a_slot_is_freed_even_if_the_next_job_cannot_be_unblocked(
    connection, finisher, start, load
):
    attempt = start()
    attempt.job.gates = ["limit bank"]
    finisher.submit(attempt, Success(*attempt.key, None))

    with connection.transaction():
        connection.execute("LOCK limits")
        with pytest.raises(errors.LockNotAvailable):
            finisher.take_step()

    assert (CompletedJob.objects.count(), load.free) == (1, 10)


def test_output_is_stored_when_it_is_due_and_before_its_outcome(finisher, start, monkeypatch):
    monkeypatch.setattr("django_pgjobs.worker.finish.output.monotonic", lambda: 0)
    quiet, writing = start(), start()
    output = writing.context._output = Output(finisher.output, writing.key, 1)
    output.write(START, "a")
    finisher.take_step()
    assert select("text", "pgjobs_output") == ["a"]

    output.write(START, "b")
    for attempt in (quiet, writing):
        finisher.submit(attempt, Success(*attempt.key, None))
    finisher.take_step()

    assert select("text", "pgjobs_output") == ["a", "b"]
