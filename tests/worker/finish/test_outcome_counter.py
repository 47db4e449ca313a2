"""Outcome counts for breakers and retry budgets."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from time import monotonic

import psycopg
import pytest

import django_pgjobs
from django_pgjobs import RetryBudget
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.models import Breaker
from django_pgjobs.operations.actions import close_breaker, open_breaker
from django_pgjobs.operations.actions.breakers import probe_breaker
from django_pgjobs.schema.faults import Fault
from django_pgjobs.states import Outcome
from django_pgjobs.store.finish.finishing import RecordedSuccess, Success
from django_pgjobs.worker.finish import outcome_counter as outcome_counter_module
from django_pgjobs.worker.finish.outcome_counter import OutcomeCounter
from tests import factories
from tests.store.rows import PAST, add_count, select
from tests.worker.counts import claimed, counts, ending

MINUTE = timedelta(minutes=1)


def pay():
    pass


def ship():
    pass


def post():
    pass


@pytest.fixture
def registry():
    registry = Registry()
    budget = RetryBudget(ratio=0.5, minimum=1)
    registry.add(JobDefinition(name="pay", function=pay, breaker="bank", retry_budget=budget))
    registry.add(JobDefinition(name="ship", function=ship))
    return registry


@pytest.fixture
def outcome_counter(registry, monkeypatch):
    monkeypatch.setattr(outcome_counter_module, "_EVERY", 0.0)
    return OutcomeCounter(registry, "worker-a")


def test_breakers_are_declared_in_the_first_exchange(connection, outcome_counter):
    outcome_counter.exchange_if_due(connection)

    breaker = Breaker.objects.get()
    assert (breaker.name, breaker.job_names, breaker.state) == ("bank", ["pay"], "closed")


def test_jobs_that_are_declared_later_are_counted(connection, registry, outcome_counter):
    """Workers import the modules of some jobs with the first of them."""
    outcome_counter.exchange_if_due(connection)
    registry.add(JobDefinition(name="post", function=post, breaker="mail"))

    outcome_counter.note([(claimed("post"), ending())])
    outcome_counter.exchange_if_due(connection)

    assert counts(connection) == [("breaker mail", 0, 1)]
    assert Breaker.objects.get(name="mail").job_names == ["post"]


def test_a_job_that_has_no_breaker_any_more_leaves_the_old_one(connection):
    factories.BreakerFactory(job_names=["ship"], state="open")
    registry = Registry()
    registry.add(JobDefinition(name="ship", function=ship))

    OutcomeCounter(registry, "worker-a").exchange_if_due(connection)

    assert not Breaker.objects.exists()


def test_outcomes_are_counted_and_written_once(connection, outcome_counter):
    outcome_counter.note([(claimed("pay"), Success(1, 1, None))])
    outcome_counter.note([(claimed("pay"), RecordedSuccess(1, 1))])
    outcome_counter.note([(claimed("pay"), ending())])
    outcome_counter.note([(claimed("pay"), ending(Outcome.TIMEOUT))])

    outcome_counter.exchange_if_due(connection)
    outcome_counter.exchange_if_due(connection)

    assert counts(connection) == [("breaker bank", 2, 2), ("job pay", 2, 2)]


@pytest.mark.parametrize(("is_watched", "successes"), [(False, 0), (True, 1)])
def test_a_key_counts_every_failure_but_successes_only_while_it_is_watched(
    connection, registry, outcome_counter, is_watched, successes
):
    breaker = django_pgjobs.Breaker("mail", per_tenant=True)
    registry.add(JobDefinition(name="post", function=post, breaker=breaker))
    job = replace(claimed("post"), breaker="mail/7", is_watched=is_watched)

    outcome_counter.note([(job, Success(1, 1, None)), (job, ending())])
    outcome_counter.exchange_if_due(connection)

    assert counts(connection) == [("breaker mail/7", successes, 1)]


@pytest.mark.parametrize(
    "outcome",
    [
        ending(Outcome.SNOOZED),
        ending(Outcome.CANCELLED),
        ending(Outcome.RELEASED),
        ending(may_retry=False),
    ],
    ids=str,
)
def test_outcomes_that_indicate_no_outage_are_not_counted(connection, outcome_counter, outcome):
    outcome_counter.note([(claimed("pay"), outcome)])

    outcome_counter.exchange_if_due(connection)

    assert counts(connection) == []


def test_jobs_without_breaker_and_budget_cost_nothing(connection):
    registry = Registry()
    registry.add(JobDefinition(name="ship", function=ship))
    outcome_counter = OutcomeCounter(registry, "worker-a")
    outcome_counter.exchange_if_due(connection)
    outcome_counter.note([(claimed("ship"), ending())])

    outcome_counter.exchange(None)

    assert outcome_counter.add_breaker_and_budget(claimed("ship"), ending()) == ending()


@pytest.fixture
def _stopped_clock(monkeypatch):
    """Keep the second between two exchanges from passing, however slow the machine is."""
    now = monotonic()
    monkeypatch.setattr(outcome_counter_module, "monotonic", lambda: now)


@pytest.mark.usefixtures("_stopped_clock")
def test_counts_are_written_at_most_once_a_second(connection, registry):
    outcome_counter = OutcomeCounter(registry, "worker-a")
    outcome_counter.exchange_if_due(connection)
    outcome_counter.note([(claimed("pay"), ending())])

    outcome_counter.exchange_if_due(connection)

    assert counts(connection) == []


@pytest.mark.usefixtures("_stopped_clock")
def test_a_breaker_opens_with_the_failure_that_is_one_too_many(connection, registry):
    """Not a second later: fast jobs would have spent all their attempts by then."""
    outcome_counter = OutcomeCounter(registry, "worker-a")
    outcome_counter.exchange_if_due(connection)
    for _ in range(9):
        outcome_counter.note([(claimed("pay"), ending())])
    outcome_counter.exchange_if_due(connection)
    before = Breaker.objects.get().state

    outcome_counter.note([(claimed("pay"), ending())])
    outcome_counter.exchange_if_due(connection)

    assert (before, Breaker.objects.get().state) == ("closed", "open")


def test_a_closed_breaker_does_not_reopen_for_earlier_failures(connection, outcome_counter):
    outcome_counter.exchange_if_due(connection)
    for _ in range(10):
        outcome_counter.note([(claimed("pay"), ending())])
    outcome_counter.exchange_if_due(connection)
    Breaker.objects.update(state="closed", retry_at=None, changed_at=factories.server_now())

    outcome_counter.note([(claimed("pay"), ending())])
    outcome_counter.exchange_if_due(connection)

    assert Breaker.objects.get().state == "closed"


def test_counts_that_could_not_be_written_are_written_later(connection, connect, outcome_counter):
    outcome_counter.exchange_if_due(connection)
    outcome_counter.note([(claimed("pay"), ending())])
    gone = connect()
    gone.close()

    with pytest.raises(psycopg.OperationalError):
        outcome_counter.exchange_if_due(gone)
    outcome_counter.exchange_if_due(connection)

    assert counts(connection) == [("breaker bank", 0, 1), ("job pay", 0, 1)]


# Retry budgets


def test_within_its_budget_a_retry_waits_as_usual(outcome_counter):
    assert outcome_counter.add_breaker_and_budget(claimed("pay"), ending()).spread == timedelta(0)


def test_beyond_its_budget_a_retry_waits_longer_and_is_not_lost(outcome_counter):
    for _ in range(3):
        outcome_counter.note([(claimed("pay"), ending())])

    delayed = outcome_counter.add_breaker_and_budget(claimed("pay"), ending())

    assert delayed.spread == 3 * MINUTE
    assert (delayed.outcome, delayed.may_retry) == (Outcome.FAILED, True)


def test_successes_of_all_workers_are_in_the_budget(connection, registry, outcome_counter):
    other = OutcomeCounter(registry, "worker-b")
    for _ in range(20):
        other.note([(claimed("pay"), Success(1, 1, None))])
    other.exchange_if_due(connection)
    for _ in range(5):
        outcome_counter.note([(claimed("pay"), ending())])
    alone = outcome_counter.add_breaker_and_budget(claimed("pay"), ending()).spread

    outcome_counter.exchange_if_due(connection)

    assert alone > timedelta(0)
    assert outcome_counter.add_breaker_and_budget(claimed("pay"), ending()).spread == timedelta(0)


@pytest.mark.parametrize("outcome", [ending(Outcome.SNOOZED), ending(may_retry=False)], ids=str)
def test_the_budget_delays_only_retries(outcome_counter, outcome):
    for _ in range(9):
        outcome_counter.note([(claimed("pay"), ending())])

    assert outcome_counter.add_breaker_and_budget(claimed("pay"), outcome) == outcome


@pytest.mark.parametrize(
    ("act", "state"), [(probe_breaker, "half_open"), (close_breaker, "closed")]
)
def test_failures_from_before_an_operator_action_do_not_undo_it(
    connection, outcome_counter, monkeypatch, act, state
):
    failures = [(claimed("pay"), ending())] * 50
    outcome_counter.exchange(connection)
    open_breaker(None, "bank", reason="It is down.")
    with monkeypatch.context() as earlier:
        earlier.setattr(outcome_counter_module, "monotonic", lambda: monotonic() - 30)
        outcome_counter.note(failures)
    act(None, "bank")
    outcome_counter.note(failures[:1])

    outcome_counter.exchange(connection)
    assert Breaker.objects.get(pk="bank").state == state

    outcome_counter.note(failures)
    outcome_counter.exchange(connection)
    assert Breaker.objects.get(pk="bank").state == "open"


@pytest.mark.parametrize(
    ("outcome", "counted"),
    [
        (ending(fault=Fault.EVENT), (1, 0)),
        (ending(Outcome.SNOOZED, successful_calls=2, retries_without_counting=True), (2, 1)),
    ],
    ids=["refusal", "steps"],
)
def test_a_budget_counts_the_calls_to_the_service(
    connection, registry, outcome_counter, outcome, counted
):
    registry.add(JobDefinition(name="post", function=post, retry_budget=RetryBudget()))

    outcome_counter.note([(claimed("post"), outcome)])
    outcome_counter.exchange(connection)

    assert counts(connection) == [("job post", *counted)]


def test_stored_retries_and_successful_steps_are_in_the_budget(connection, outcome_counter):
    outcome_counter.note([(claimed("pay"), ending())] * 3)
    outcome_counter.exchange(connection)

    assert (
        outcome_counter.add_breaker_and_budget(claimed("pay"), ending(successful_calls=4)).spread
        == MINUTE
    )


def test_a_budget_recovers_without_further_outcomes(connection, outcome_counter):
    outcome_counter.note([(claimed("pay"), ending())] * 3)
    outcome_counter.exchange(connection)
    connection.execute("UPDATE outcome_counts SET counted_at = now() - interval '1 hour'")

    outcome_counter.exchange(connection)

    assert outcome_counter.add_breaker_and_budget(claimed("pay"), ending()).spread == timedelta(0)


def test_a_probe_counts_for_its_key_and_its_breaker_even_after_an_error(
    connection, registry, outcome_counter
):
    breaker = django_pgjobs.Breaker("mail", per_tenant=True)
    registry.add(JobDefinition(name="post", function=post, breaker=breaker))
    outcome_counter.exchange(connection)
    probe = replace(claimed("post"), breaker="mail/7", is_probing_all=True)
    outcome_counter.note([(probe, Success(1, 1, None)), (probe, ending())])
    with connection.transaction(force_rollback=True):
        connection.execute("SET TRANSACTION READ ONLY")
        with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
            outcome_counter.exchange(connection)

    outcome_counter.exchange(connection)

    assert counts(connection) == [("breaker mail", 1, 1), ("breaker mail/7", 0, 1)]


def test_a_former_name_shares_the_budget_even_before_an_exchange(registry, outcome_counter):
    budget = RetryBudget(ratio=0.5, minimum=1)
    registry.add(
        JobDefinition(name="post", function=post, former_names=["send"], retry_budget=budget)
    )

    outcome_counter.note(
        [(claimed("send"), ending())] * 3 + [(claimed("post"), Success(1, 1, None))] * 4
    )

    assert outcome_counter.add_breaker_and_budget(claimed("send"), ending()).spread == MINUTE


def test_a_budget_does_not_use_the_period_of_the_breaker(connection, registry, outcome_counter):
    budget = RetryBudget(minimum=1, period=60 * MINUTE)
    registry.add(JobDefinition(name="post", function=post, breaker="mail", retry_budget=budget))
    add_count("job post", counted_at=factories.server_now() - 10 * MINUTE)
    outcome_counter.note([(claimed("post"), Success(1, 1, None))])

    outcome_counter.exchange(connection)

    assert outcome_counter.add_breaker_and_budget(claimed("post"), ending()).spread > timedelta(0)


def test_a_worker_opens_a_failing_key_and_changes_no_other_breaker(
    connection, registry, outcome_counter
):
    breaker = django_pgjobs.Breaker("mail", per_tenant=True)
    registry.add(JobDefinition(name="post", function=post, breaker=breaker))
    factories.BreakerFactory(name="due", state="open", retry_at=PAST)
    down, up = (replace(claimed("post"), breaker=f"mail/{key}", is_watched=True) for key in "12")
    outcome_counter.note([(down, ending()), (up, Success(1, 1, None))] * 10)

    outcome_counter.exchange(connection)

    states = dict(select("name, state", "breakers"))
    assert states == {"bank": "closed", "due": "open", "mail": "closed", "mail/1": "open"}


def test_breakers_are_declared_again_after_a_lock_and_every_ten_minutes(
    connection, connect, outcome_counter, monkeypatch
):
    factories.BreakerFactory(job_names=["pay"])
    with connect() as other, other.transaction():
        other.execute("SELECT FROM breakers FOR UPDATE")
        outcome_counter.exchange(connection)
    outcome_counter.exchange(connection)
    assert Breaker.objects.get().minimum == 10

    Breaker.objects.update(minimum=4)
    monkeypatch.setattr(outcome_counter_module, "monotonic", lambda: monotonic() + 600)
    outcome_counter.exchange(connection)

    assert Breaker.objects.get().minimum == 10


def test_a_failed_probe_counts_once_a_lock_is_gone(
    connection, session, outcome_counter, monkeypatch
):
    monkeypatch.setattr(outcome_counter_module, "monotonic", lambda: 10**9)
    factories.BreakerFactory(state="half_open", changed_at=factories.server_now() - MINUTE)
    session.connection.execute("SET lock_timeout = '10ms'")
    outcome_counter.note([(claimed("pay"), ending())])
    with connection.transaction():
        connection.execute("LOCK outcome_counts")
        outcome_counter.exchange(session.connection)

    outcome_counter.exchange(connection)

    assert counts(connection) == [("breaker bank", 0, 1), ("job pay", 0, 1)]


def test_a_whole_failure_ratio_can_be_declared_beside_a_fraction(
    connection, registry, outcome_counter
):
    breaker = django_pgjobs.Breaker("mail", failure_ratio=1)
    registry.add(JobDefinition(name="post", function=post, breaker=breaker))

    outcome_counter.exchange_if_due(connection)

    assert Breaker.objects.get(name="mail").failure_ratio == 1
