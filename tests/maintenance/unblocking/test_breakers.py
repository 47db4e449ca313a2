"""Circuit breakers: when they open and close, and the jobs they block."""

from __future__ import annotations

import re
from datetime import timedelta

import pytest

from django_pgjobs.exceptions import OperationError
from django_pgjobs.maintenance.unblocking.breakers import BreakerKeeper
from django_pgjobs.models import ActiveJob, Breaker, CompletedJob, JobAttempt
from django_pgjobs.operations import actions
from django_pgjobs.operations.filters import UnfinishedFilter
from django_pgjobs.states import Outcome
from django_pgjobs.store.claim.claiming import stage_jobs
from django_pgjobs.store.gates.breakers import (
    BreakerChange,
    DeclaredBreaker,
    Outcomes,
    change_breaker,
    count_outcomes,
    declare_breakers,
)
from django_pgjobs.store.maintenance.upkeep import expire_jobs
from tests import factories
from tests.invariants import check_invariants
from tests.store import rows
from tests.store.calls import LEASE, claim_jobs, claim_jobs_of_tenant, complete, end
from tests.worker.turns import Turns, registry_of

pytestmark = pytest.mark.quick

MINUTE = timedelta(minutes=1)


def keep(connection, batch_size=10):
    return BreakerKeeper().run_once(connection, batch_size=batch_size)


def tell(connection, *, successes=0, failures=0, name="bank"):
    """Record the outcomes that a worker saw."""
    seen = Outcomes(f"breaker {name}", successes, failures)
    count_outcomes(connection, [seen], periods=[MINUTE], worker_id="worker-a")


def state_of(connection, name="bank"):
    return connection.execute("SELECT state FROM breakers WHERE name = %s", [name]).fetchone()[0]


def wait_no_longer(connection):
    """Make the cooldown expire."""
    connection.execute("UPDATE breakers SET retry_at = now() - interval '1 s'")


def statuses(**conditions):
    jobs = ActiveJob.objects.filter(**conditions).order_by("id")
    return list(jobs.values_list("status", "attempt", "claims"))


def begin(connection, claim=claim_jobs, **values):
    """Claim jobs, and return those that start."""
    worker = Turns(connection, registry_of(), factories.WORKER)
    return worker.admission.admit(connection, claim(connection, **values).jobs)


@pytest.fixture
def breaker(connection):
    return factories.BreakerFactory()


@pytest.fixture
def opened(connection, breaker):
    tell(connection, successes=2, failures=2)
    keep(connection)
    assert state_of(connection) == "open"
    return breaker


# A closed breaker


def test_without_breakers_there_is_nothing_to_do(connection):
    report = keep(connection)

    assert (report.touched, report.notes, report.is_full) == ((), None, False)


def test_failures_of_all_workers_together_open_the_breaker(connection, breaker):
    tell(connection, failures=2)
    seen = Outcomes("breaker bank", 0, 2)
    (known,) = count_outcomes(connection, [seen], periods=[MINUTE], worker_id="worker-b")

    report = keep(connection)

    assert (known.successes, known.failures) == (0, 4)
    assert report.notes == {"bank": "open"}
    opened = Breaker.objects.get()
    assert opened.state == "open"
    assert re.findall(r"\d+", opened.reason) == ["4", "4", "60"]
    assert opened.retry_at == opened.changed_at + breaker.cooldown


def test_old_outcomes_and_those_of_other_breakers_do_not_open_it(connection, breaker):
    tell(connection, failures=9)
    connection.execute("UPDATE outcome_counts SET counted_at = now() - interval '61 s'")
    tell(connection, failures=9, name="post")

    keep(connection)

    assert state_of(connection) == "closed"


def test_old_counts_are_deleted(connection):
    tell(connection, failures=1)
    connection.execute("UPDATE outcome_counts SET counted_at = now() - interval '61 min'")
    tell(connection, failures=2)

    keep(connection)

    assert connection.execute("SELECT failures FROM outcome_counts").fetchall() == [(2,)]


# An open breaker


@pytest.mark.parametrize("claim", [claim_jobs, claim_jobs_of_tenant])
def test_an_open_breaker_blocks_jobs_without_counting_an_attempt(connection, opened, claim):
    factories.pending_jobs(3)
    others = factories.pending_jobs(2, job_name="tests.other")

    begun = [job.id for _ in range(2) for job in begin(connection, claim, limit=4)]

    assert begun == [job.id for job in others]
    assert statuses(job_name="tests.noop") == [("blocked", 0, 0)] * 3
    assert set(ActiveJob.objects.values_list("held_by", flat=True)) == {None, "breaker bank"}
    assert check_invariants(connection) == []


def test_blocked_jobs_are_claimed_only_once(connection, opened):
    """Otherwise a long backlog of them would slow down every claim."""
    factories.pending_jobs(20)
    other = factories.pending_job(job_name="tests.other")

    begun = [[job.id for job in begin(connection, limit=7)] for _ in range(3)]

    assert begun == [[], [], [other.id]]
    assert claim_jobs(connection).jobs == []


@pytest.mark.parametrize("outcome", [Outcome.FAILED, Outcome.TIMEOUT])
def test_a_job_claimed_before_it_opened_fails_without_counting_the_attempt(
    connection, breaker, outcome
):
    job = factories.running_job(attempt=3)
    tell(connection, failures=4)
    keep(connection)

    end(connection, job, outcome, delay=timedelta(0), spread=timedelta(hours=1))
    stage_jobs(connection, limit=10)
    begin(connection)

    # The attempt is recorded, and the job waits for the breaker, not for its retry budget.
    assert JobAttempt.objects.filter(job_id=job.id, claim=3, outcome=outcome).exists()
    assert statuses() == [("blocked", 2, 3)]
    assert check_invariants(connection) == []


@pytest.mark.parametrize(
    ("job", "ending"),
    [
        ({"attempt": 1, "max_attempts": 1}, {}),
        ({"attempt": 1}, {"may_retry": False}),
        ({"attempt": 3}, {"outcome": Outcome.LOST}),
    ],
    ids=["may run only once", "cannot succeed", "killed its process"],
)
def test_a_failure_that_an_outage_does_not_excuse_leaves_the_job_dead(
    connection, opened, job, ending
):
    running = factories.running_job(**job)

    end(connection, running, **ending)

    assert CompletedJob.objects.get(pk=running.id).status == "dead"


def test_blocked_jobs_can_be_cancelled(connection, opened):
    job, other = factories.pending_jobs(2)
    begin(connection)

    assert actions.cancel(None, [job.id]).cancelled == [job.id]
    found = actions.cancel_matching(None, UnfinishedFilter(status="blocked"))
    assert found.cancelled == [other.id]


def test_blocked_jobs_expire(connection, opened):
    job = factories.pending_job(expires_at=factories.server_now() + MINUTE)
    begin(connection)

    expired = expire_jobs(connection, limit=10, now=factories.server_now() + 2 * MINUTE)

    assert expired == [job.id]
    message = CompletedJob.objects.get().error_message
    assert "breaker bank" in message


def test_a_job_that_is_redriven_waits_like_the_others(connection, opened):
    job = factories.dead_job()

    actions.redrive(None, [job.id])

    assert begin(connection) == []
    assert statuses() == [("blocked", 0, 3)]


# A half-open breaker


def test_probes_are_let_through_after_the_cooldown(connection, opened):
    jobs = factories.pending_jobs(5)
    begin(connection)
    wait_no_longer(connection)

    keep(connection)
    claimed = begin(connection, limit=10)
    keep(connection)

    assert state_of(connection) == "half_open"
    assert [job.id for job in claimed] == [job.id for job in jobs[:2]]
    assert [row[0] for row in statuses()] == ["running"] * 2 + ["blocked"] * 3
    assert ActiveJob.objects.filter(is_probe=True).count() == 2


def test_successful_probes_close_it_and_unblock_all_jobs(connection, opened):
    factories.pending_jobs(5)
    begin(connection)
    wait_no_longer(connection)
    keep(connection)
    complete(connection, *begin(connection))
    tell(connection, successes=2)

    report = keep(connection)

    assert report.notes == {"bank": "closed", "released": 3}
    assert statuses(status="pending", held_by=None, is_probe=False) == [("pending", 0, 0)] * 3
    assert len(begin(connection)) == 3


def test_when_a_probe_fails_it_opens_again(connection, opened):
    factories.pending_jobs(3)
    begin(connection)
    wait_no_longer(connection)
    keep(connection)
    probe, _ = begin(connection)
    end(connection, probe, delay=timedelta(0))
    tell(connection, failures=1)

    keep(connection)

    known = Breaker.objects.get()
    assert known.state == "open"
    assert "probe" in known.reason.lower()
    assert known.retry_at == known.changed_at + known.cooldown
    # It is no longer a probe: the next claim blocks it like the others.
    stage_jobs(connection, limit=10)
    assert begin(connection) == []


def next_probes(connection):
    """Let the next probes through, and return their ids."""
    wait_no_longer(connection)
    keep(connection)
    return [job.id for job in begin(connection)]


def test_a_probe_that_never_reports_is_followed_by_others(connection, opened):
    """Its worker may have died, or the service does not respond."""
    jobs = [job.id for job in factories.pending_jobs(5)]
    begin(connection)

    assert next_probes(connection) == jobs[:2]
    keep(connection)
    assert begin(connection) == []
    assert next_probes(connection) == jobs[2:4]
    assert state_of(connection) == "half_open"


def test_jobs_with_the_fewest_claims_are_probed_first(connection, opened):
    """So that one that always fails does not keep the breaker open."""
    often = factories.pending_job(claims=2)
    jobs = [job.id for job in factories.pending_jobs(3)]
    begin(connection)

    assert next_probes(connection) == jobs[:2]
    assert next_probes(connection) == [often.id, jobs[2]]


def test_a_round_of_the_newest_jobs_is_filled_with_those_that_have_more_claims(connection, opened):
    tried = [job.id for job in factories.pending_jobs(2, claims=1)]
    untried = factories.pending_job()
    begin(connection)
    Breaker.objects.update(failed_probes=1)

    assert next_probes(connection) == [tried[0], untried.id]


def test_jobs_with_a_single_attempt_are_probed_last(connection, opened):
    once = factories.pending_job(max_attempts=1)
    jobs = [job.id for job in factories.pending_jobs(2, claims=1)]
    begin(connection)

    assert next_probes(connection) == jobs
    assert next_probes(connection) == [once.id]


def test_jobs_that_cannot_be_claimed_are_not_probes(connection, opened):
    soon = factories.server_now() + MINUTE
    factories.pending_job(queue_name="paused")
    factories.pending_job(expires_at=soon)
    job = factories.pending_job()
    for queue in ("default", "paused"):
        begin(connection, queue=queue)
    factories.PausedQueueFactory(queue_name="paused")
    connection.execute("UPDATE jobs_active SET expires_at = now() WHERE expires_at = %s", [soon])

    wait_no_longer(connection)
    keep(connection)

    assert list(ActiveJob.objects.filter(is_probe=True)) == [job]


def test_without_blocked_jobs_the_next_job_is_the_probe(connection, opened):
    wait_no_longer(connection)
    keep(connection)
    job = factories.pending_job()
    assert begin(connection) == []

    keep(connection)

    assert [found.id for found in begin(connection)] == [job.id]


# Closing


def test_many_blocked_jobs_are_unblocked_in_batches(connection, opened):
    factories.pending_jobs(5)
    begin(connection)
    change_breaker(
        connection, BreakerChange(name="bank", from_states=["open"], state="closed", reason="")
    )

    reports = [keep(connection, batch_size=2) for _ in range(4)]

    assert [report.is_full for report in reports] == [True, True, False, False]
    assert statuses() == [("pending", 0, 0)] * 5


def test_an_open_breaker_does_not_hold_the_jobs_of_others(connection, opened):
    jobs = [rows.blocked_job(f"breaker {name}") for name in ("api", "bank", "post")]

    assert keep(connection).notes == {"released": 2}
    assert rows.pending_ids() == rows.ids(jobs[::2])


def test_jobs_of_a_deleted_breaker_are_unblocked(connection, opened):
    factories.pending_job()
    begin(connection)
    Breaker.objects.all().delete()

    keep(connection)

    assert statuses() == [("pending", 0, 0)]


def test_an_unblocked_job_goes_to_the_newest_epoch(connection, opened):
    factories.pending_job()
    begin(connection)
    Breaker.objects.all().delete()
    connection.execute("SELECT setval('jobs_epoch', 3)")

    keep(connection)

    assert ActiveJob.objects.get().epoch == 3


# Manual changes


@pytest.fixture
def declared(connection):
    """Declare a breaker in this process."""
    from django_pgjobs.definitions.definition import JobDefinition
    from django_pgjobs.definitions.registry import registry

    def pay():
        pass

    registry.add(JobDefinition(name="tests.breaking.pay", function=pay, breaker="hand"))
    yield
    del registry._definitions["tests.breaking.pay"]


def test_a_manually_opened_breaker_stays_open_until_closed_manually(connection, declared):
    actions.open_breaker(None, "hand", reason="The bank told us to stop.")
    factories.pending_job(job_name="tests.breaking.pay")

    assert begin(connection) == []
    keep(connection)

    known = Breaker.objects.get(name="hand")
    assert (known.state, known.retry_at) == ("open", None)
    assert "The bank told us to stop." in known.reason
    actions.close_breaker(None, "hand")
    keep(connection)
    assert len(begin(connection)) == 1


def test_an_unknown_breaker_is_an_error(connection):
    for action in (actions.open_breaker, actions.close_breaker):
        with pytest.raises(OperationError, match="nobody"):
            action(None, "nobody")


def test_declaring_again_changes_values_and_jobs_but_no_state(connection, opened):
    row = DeclaredBreaker(
        name="bank",
        job_names=["b", "a"],
        failure_ratio=0.9,
        minimum=5,
        period=LEASE,
        cooldown=MINUTE,
        probes=3,
    )

    known = ["a", "b", "tests.noop"]
    declare_breakers(connection, [row], known=known)
    (before,) = connection.execute("SELECT xmin::text FROM breakers").fetchall()
    declare_breakers(connection, [row], known=known)

    known = Breaker.objects.get()
    assert (known.state, known.job_names, known.minimum) == ("open", ["a", "b"], 5)
    assert connection.execute("SELECT xmin::text FROM breakers").fetchall() == [before]


def bank_called(name, *job_names):
    """Return a breaker as code declares it."""
    return DeclaredBreaker(
        name=name,
        job_names=job_names,
        failure_ratio=0.5,
        minimum=4,
        period=MINUTE,
        cooldown=MINUTE,
        probes=1,
    )


@pytest.mark.parametrize("breakers", [[], [bank_called("new", "tests.noop")]])
def test_a_breaker_removed_or_renamed_while_open_blocks_no_jobs(connection, opened, breakers):
    factories.pending_job()
    assert begin(connection) == []

    assert declare_breakers(connection, breakers, known=["tests.noop"]) == []
    keep(connection)

    assert len(begin(connection)) == 1
    assert [known.name for known in Breaker.objects.all()] == [one.name for one in breakers]


def test_jobs_that_a_process_does_not_know_stay_in_their_breaker(connection, opened):
    """Not every process has imported every module."""
    declare_breakers(connection, [bank_called("bank", "tests.other")], known=["tests.other"])
    declare_breakers(connection, [], known=["tests.third"])

    known = Breaker.objects.get()
    assert (known.state, known.job_names) == ("open", ["tests.noop", "tests.other"])


def test_a_locked_breaker_opens_in_a_later_run(connect, connection, breaker):
    tell(connection, failures=4)
    with connection.transaction():
        connection.execute("SELECT FROM breakers FOR UPDATE")
        assert keep(connect(options="-c lock_timeout=10ms")).notes is None
    assert Breaker.objects.get().state == "closed"

    keep(connection)

    assert Breaker.objects.get().state == "open"


def test_a_locked_breaker_does_not_keep_another_from_being_declared(connect):
    factories.BreakerFactory()
    connection, other = connect(options="-c lock_timeout=50ms"), connect()
    declared = [bank_called("bank", "tests.noop"), bank_called("mail", "tests.mail")]
    known = ["tests.noop", "tests.mail"]
    with other.transaction():
        other.execute("SELECT FROM breakers FOR UPDATE")

        assert declare_breakers(connection, declared, known=known) == ["bank"]

    assert Breaker.objects.filter(name="mail").exists()
    assert declare_breakers(connection, declared, known=known) == []


# Keys


def key_row(key, **values):
    return factories.BreakerFactory(
        **{"name": f"bank/{key}", "keyed_by": "bank", "job_names": [], **values}
    )


def test_keys_that_are_no_longer_needed_are_deleted(connection, breaker):
    long_ago = factories.server_now() - timedelta(hours=2)
    key_row("quiet", changed_at=long_ago)
    key_row("failing", changed_at=long_ago)
    tell(connection, failures=1, name="bank/failing")
    key_row("open", changed_at=long_ago, state="open")
    key_row("young")
    key_row("other values", minimum=99)
    key_row("undeclared", keyed_by="renamed", state="open")

    keep(connection)

    kept = Breaker.objects.filter(keyed_by__isnull=False).order_by("name")
    assert [row.name for row in kept] == ["bank/failing", "bank/open", "bank/young"]


def test_a_key_that_no_job_has_probed_is_deleted_with_the_history(connection, breaker, settings):
    settings.PGJOBS = {"HISTORY_RETENTION": "7d"}
    now = factories.server_now()
    old, recent = now - timedelta(days=8), now - timedelta(days=6)
    key_row("unused", state="half_open", changed_at=old, retry_at=old)
    key_row("probed", state="half_open", changed_at=old, retry_at=recent)
    key_row("opened manually", state="open", changed_at=old)

    keep(connection)

    kept = Breaker.objects.filter(keyed_by__isnull=False).order_by("name")
    assert [row.name for row in kept] == ["bank/opened manually", "bank/probed"]
