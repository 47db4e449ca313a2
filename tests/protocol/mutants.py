"""Mutation testing: guards taken out of the statements, and the scenarios that must then fail.

A test of a guard counts only when it fails without the guard. Each mutant takes one out
by a change of the text; a scenario of the explorer, or an oracle of this module, must fail.
"""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import psycopg

from django_pgjobs.models import ActiveJob, JobAttempt, Quota
from django_pgjobs.producer.gates.dependents import unblock_dependents
from django_pgjobs.states import Outcome
from django_pgjobs.store import quotas, schedules
from django_pgjobs.store.enqueue import KeyPolicy
from django_pgjobs.store.gates import admission as gates
from django_pgjobs.store.gates.admission import GateRequest
from django_pgjobs.store.gates.dependencies import Dependency, add_dependencies
from django_pgjobs.store.keys import unique_keys
from django_pgjobs.store.maintenance import upkeep as maintain
from django_pgjobs.store.operations import administer
from django_pgjobs.store.run.cursors import save_cursor, take_cursor
from tests import factories
from tests.fixtures.database import conninfo_of, wait_until_blocked
from tests.store import calls
from tests.store.calls import new_job
from tests.worker.claims import claimer

Change = tuple[str, str]


@dataclass(frozen=True)
class Mutant:
    """A statement, or a function that it calls, without one of its guards.

    Attributes:
        name: of the missing guard.
        changes: of the statements and functions, by name; of every occurrence, and there must be
            one.
        killers: the scenarios of which each must fail.
        oracle: fails on the mutant, where no interleaving is needed.
    """

    name: str
    changes: dict[str, list[Change]]
    killers: tuple[str, ...] = ()
    oracle: Callable[[psycopg.Connection], None] | None = None

    def __str__(self) -> str:
        return self.name


# The same worker claims a job again that it has lost: only the token distinguishes its attempts.
ZOMBIE = "a zombie, the reaper and the next claim of the same worker"


def refused(connection, job) -> None:
    """Assert that nothing can be written as worker-a with the token of ``job``."""
    assert calls.complete(connection, job) == []
    assert calls.end(connection, job) == []
    assert not calls.renew(connection, job).is_owned
    assert not calls.report(connection, job, "{}")
    assert calls.check(connection, job) == {job.id: False}
    assert not JobAttempt.objects.exists()


def a_stale_token_is_refused(connection):
    job = factories.running_job()
    job.fence_token -= 1
    refused(connection, job)


def another_worker_is_refused(connection):
    refused(connection, factories.running_job(worker="worker-b"))


def a_job_that_does_not_run_is_refused(connection):
    """A CHECK makes such rows impossible; the fence must not lean on it."""
    job = factories.running_job()
    with connection.transaction(force_rollback=True):
        connection.execute("ALTER TABLE jobs_active DROP CONSTRAINT jobs_active_rules")
        connection.execute("UPDATE jobs_active SET status = 'pending'")
        assert calls.complete(connection, job) == []
        assert calls.end(connection, job) == []
        assert not calls.renew(connection, job).is_owned
        assert not calls.report(connection, job, "{}")
        assert calls.check(connection, job) == {job.id: False}
        assert connection.execute("SELECT count(*) FROM job_attempts").fetchone() == (0,)


def a_live_lease_is_not_reaped(connection):
    factories.running_job()
    assert calls.reap(connection) == []


def a_stalled_lease_is_not_renewed(connection):
    job = factories.running_job(lease_expired_by=calls.LEASE)
    calls.renew(connection, job, stalled={job.fence_token})
    assert calls.reap(connection) != []


def a_cancelled_attempt_is_lost_too(connection):
    job = factories.running_job(cancel_requested=True, lease_expired_by=calls.LEASE)
    calls.reap(connection)
    assert not calls.resolve(connection, job)


def what_is_in_hand_has_an_answer(connection):
    job = factories.running_job()
    assert calls.give_back(connection, in_flight=[job.fence_token]) == []


def a_slot_fires_once(connection):
    schedule, slot = factories.CronScheduleFactory(), factories.server_now()
    schedules.fire_slots(connection, [calls.firing(schedule, slot)])
    assert schedules.fire_slots(connection, [calls.firing(schedule, slot)]) == []
    assert ActiveJob.objects.count() == 1


def the_mark_of_a_schedule_does_not_go_back(connection):
    schedule, now = factories.CronScheduleFactory(), factories.server_now()
    for handled_until in (now, None, now - calls.LEASE):
        advance = schedules.ScheduleUpdate(
            id=schedule.id, handled_until=handled_until, next_run_at=now + calls.LEASE
        )
        schedules.advance_schedules(connection, [advance])
        schedule.refresh_from_db()
        assert schedule.last_slot_at == now


def no_slot_from_before_a_schedule_was_resumed(connection):
    now = factories.server_now()
    factories.CronScheduleFactory(active_since=now, last_slot_at=now - calls.LEASE)
    (due,) = schedules.lock_due_schedules(connection, limit=10)
    assert due.handled_until == now


def a_paused_schedule_does_not_fire(connection):
    factories.CronScheduleFactory(enabled=False)
    assert schedules.lock_due_schedules(connection, limit=10) == []


def a_removed_schedule_does_not_fire(connection):
    factories.CronScheduleFactory(removed_at=factories.server_now())
    assert schedules.lock_due_schedules(connection, limit=10) == []


def a_key_is_kept_while_its_job_waits(connection):
    job = new_job(idempotency_key="k", key_policy=KeyPolicy())
    unique_keys.keep_keys(connection, [job], [factories.pending_job().id])
    assert unique_keys.prune_keys(connection, limit=10) == 0


def a_quota_is_used_up(connection):
    Quota.objects.create(max_enqueue_per_minute=1)
    assert quotas.admit_jobs(connection, [new_job()]) == []
    assert quotas.admit_jobs(connection, [new_job()]) != []


def whoever_is_put_off_loses_its_turn(connection):
    job = factories.pending_job(group_key="k")
    gates.assign_positions(connection, [job.id])
    connection.execute("UPDATE job_places SET place = -place")
    administer.reschedule_jobs(connection, [job.id], at=None, delay=calls.LEASE)
    assert connection.execute("SELECT place > 0 FROM job_places").fetchone() == (True,)


def a_hook_follows(end):
    """Return an oracle: when a job ends in this way, another one is enqueued."""

    def oracle(connection):
        connection.execute(
            "INSERT INTO job_hooks VALUES ('tests.noop', 'tests.hook', NULL, 'default', 0, 3)"
        )
        end(connection)
        assert ActiveJob.objects.filter(job_name="tests.hook").count() == 1

    return oracle


#: The statements that end a job without success.
ENDS = {
    "finish/end_attempts": lambda connection: calls.end(
        connection, factories.running_job(), may_retry=False
    ),
    "maintain/reap_leases": lambda connection: calls.reap(
        connection, now=factories.running_job(losses=2).lease_expires + calls.LEASE
    ),
    "maintain/expire_jobs": lambda connection: maintain.expire_jobs(
        connection,
        limit=1,
        now=factories.pending_job(expires_at=factories.server_now()).expires_at,
    ),
    "administer/cancel_jobs": lambda connection: administer.cancel_jobs(
        connection, [factories.pending_job().id], reason=""
    ),
}


def refused_by(connection, claim=calls.claim_jobs):
    """Claim a job, and return which breaker holds it."""
    (job,) = claim(connection, limit=1).jobs
    return job.refused_by


def an_open_breaker_keeps_its_jobs(connection):
    factories.BreakerFactory(state="open")
    factories.pending_jobs(2)
    assert refused_by(connection) == "breaker bank"
    assert refused_by(connection, calls.claim_jobs_of_tenant) == "breaker bank"


def a_probe_is_let_through(connection):
    factories.BreakerFactory(state="half_open")
    factories.pending_jobs(2, is_probe=True)
    assert refused_by(connection) is None
    assert refused_by(connection, calls.claim_jobs_of_tenant) is None


def a_failure_behind_an_open_breaker_is_free(connection):
    factories.BreakerFactory(state="open")
    (ended,) = calls.end(connection, factories.running_job(attempt=3))
    assert ended.status == "retryable"


def any_other_failure_counts(connection):
    factories.BreakerFactory(name="closed")
    factories.BreakerFactory(name="other", state="open", job_names=["tests.other"])
    (ended,) = calls.end(connection, factories.running_job())
    assert ended.status == "failed"


def one_run_is_one_run_behind_a_breaker(connection):
    factories.BreakerFactory(state="open")
    (ended,) = calls.end(connection, factories.running_job(max_attempts=1))
    assert ended.status == "dead"


def what_a_breaker_does_not_name_is_claimed(connection):
    factories.BreakerFactory(state="open")
    factories.pending_job(job_name="tests.other")
    assert refused_by(connection) is None


def a_cap_counts_what_runs(connection):
    factories.TenantConfigFactory(tenant_id=0, max_concurrent_jobs=2)
    factories.running_job(queue_name="other")
    factories.pending_jobs(3)
    assert len(calls.claim_jobs(connection).jobs) == 1
    assert calls.claim_jobs_of_tenant(connection).jobs == []


def a_paused_queue_gives_nothing(connection):
    factories.PausedQueueFactory()
    factories.pending_job()
    assert calls.claim_jobs(connection).jobs == []
    assert calls.claim_jobs_of_tenant(connection).jobs == []


def what_has_expired_is_not_started(connection):
    factories.pending_job(expires_at=factories.server_now() - calls.LEASE)
    assert calls.claim_jobs(connection).jobs == []
    assert calls.claim_jobs_of_tenant(connection).jobs == []


def what_cannot_be_taken_holds_up_nobody(connection):
    factories.TenantConfigFactory(tenant_id=1, quota_weight=1000, priority_boost=10)
    factories.pending_job(tenant_id=1, expires_at=factories.server_now() - calls.LEASE)
    factories.pending_jobs(3, tenant_id=2)
    taken = [len(claims.claim(connection, 1)) for claims in [claimer()] for _ in range(3)]
    assert taken == [1, 1, 1]


def who_is_at_its_cap_does_not_count_for_the_mean(connection):
    factories.TenantConfigFactory(tenant_id=1, quota_weight=1000, max_concurrent_jobs=0)
    factories.pending_job(tenant_id=1)
    factories.pending_job(tenant_id=2)
    assert calls.claim_jobs(connection).mean_weight == 10


def suspects_in_company_are_not_buried(connection):
    for _ in range(2):
        factories.running_job(losses=2, max_attempts=9, lease_expired_by=calls.LEASE)
    assert [job.status for job in calls.reap(connection)] == ["failed", "failed"]


def a_suspect_alone_on_its_shard_is_not_buried(connection):
    factories.running_job(losses=2, max_attempts=9, lease_expired_by=calls.LEASE)
    assert [job.status for job in calls.reap(connection, has_shards=True)] == ["failed"]


def a_release_clears_no_suspect(connection):
    job = factories.running_job(losses=2)
    calls.end(connection, job, Outcome.RELEASED)
    job.refresh_from_db()
    assert job.losses == 2


def a_suspect_is_buried(connection):
    factories.running_job(losses=2, max_attempts=9, lease_expired_by=calls.LEASE)
    assert [row.status for row in calls.reap(connection)] == ["dead"]


def company_costs_no_attempt(connection):
    for _ in range(2):
        factories.running_job(lease_expired_by=calls.LEASE)
    calls.reap(connection)
    query = "SELECT array_agg(attempt) FROM jobs_active"
    assert connection.execute(query).fetchone() == ([0, 0],)


def one_run_is_one_run(connection):
    for _ in range(2):
        factories.running_job(max_attempts=1, lease_expired_by=calls.LEASE)
    assert [row.status for row in calls.reap(connection)] == ["dead", "dead"]


def nobody_runs_before_its_parents(connection):
    first, second = factories.running_job(), factories.running_job()
    child = factories.ActiveJobFactory()
    wanted = [(child.id, Dependency(job.id, False, "success")) for job in (first, second)]
    add_dependencies(connection, wanted)
    calls.complete(connection, second)
    unblock_dependents(connection, [f"job {second.id}"])
    assert ActiveJob.objects.filter(pk=child.id, held_by=f"job {first.id}").exists()


def new_jobs_do_not_overtake_those_in_line(connection):
    factories.LimitFactory(at_a_time=1)
    factories.ActiveJobFactory(status="blocked", held_by="limit bank", held_cost=1)
    job = factories.running_job()
    ActiveJob.objects.filter(pk=job.id).update(scheduled_at=factories.server_now())
    assert (
        gates.admit_by_limits(connection, [GateRequest(job.id, job.fence_token, "limit bank")])
        != []
    )


def nobody_passes_a_limit_without_a_row(connection):
    job = factories.running_job()
    entry = GateRequest(job.id, job.fence_token, "limit bank")
    refusals = gates.admit_by_limits(connection, [entry])
    assert [(one.id, one.has_row) for one in refusals] == [(job.id, False)]


def only_its_owner_moves_a_cursor(connection):
    job = factories.running_job()
    assert take_cursor(connection, job.id, job.fence_token) == [(None, None)]
    assert save_cursor(connection, job.id, job.fence_token, "1")
    ActiveJob.objects.filter(pk=job.id).update(fence_token=job.fence_token + 1)
    assert not save_cursor(connection, job.id, job.fence_token, "2")


def only_its_owner_takes_a_cursor(connection):
    job = factories.running_job()
    assert take_cursor(connection, job.id, job.fence_token - 1) == []


def a_step_that_has_waited_for_the_next_owner_is_refused(connection):
    _overtake(connection, lambda late, job: save_cursor(late, job.id, job.fence_token, "2"))


def a_look_that_has_waited_for_the_next_owner_is_refused(connection):
    _overtake(connection, lambda late, job: take_cursor(late, job.id, job.fence_token))


def _overtake(connection, act) -> None:
    """Have an attempt use its cursor while the next one has locked it."""
    job = factories.running_job()
    take_cursor(connection, job.id, job.fence_token)
    address = conninfo_of("default")
    with (
        psycopg.connect(address) as owner,
        psycopg.connect(address, autocommit=True) as late,
        ThreadPoolExecutor(max_workers=1) as pool,
    ):
        owner.execute("SELECT FROM job_cursors FOR UPDATE")
        answer = pool.submit(act, late, job)
        wait_until_blocked(connection, late)
        ActiveJob.objects.filter(pk=job.id).update(fence_token=job.fence_token + 1)
        assert take_cursor(owner, job.id, job.fence_token + 1) == [(None, None)]
        owner.commit()
        assert not answer.result()


# What is taken out. Conditions become true, so that what stands around them still fits.
TOKEN = [
    ("AND jobs_active.fence_token = given.fence_token", "AND true"),
]
WORKER = [("AND jobs_active.locked_by = %(worker_id)s::text", "AND true")]
RUNNING = [("AND jobs_active.status = 'running'", "AND true")]
LOCK = ("FOR NO KEY UPDATE SKIP LOCKED", "")
CONFLICT = "ON CONFLICT (schedule_id, slot_at) DO UPDATE SET job_id = EXCLUDED.job_id"
NO_GATE_LOCK = [("pg_advisory_xact_lock(1785160052, ordered.bucket)", "ordered.bucket")]
# Lock and read in one statement: its snapshot is older than its lock.
LOCK_WITHIN = (
    "clock_timestamp()) AS now\n",
    "clock_timestamp()) AS now\n"
    "    FROM (SELECT count(pg_advisory_xact_lock(7)) FROM generate_series(1, 1)) AS locked\n",
)
FULL_LOCK = ("FOR UPDATE SKIP LOCKED", "")

# Not here, because another guard makes up for them: the second check of a claim and of a
# stager, and the lock of cancel_jobs. Rows that they would let through are refused when they
# are written, by their ctid and status; the locks keep operations from waiting for each other.
MUTANTS = [
    Mutant(
        "take a cursor without the job's token",
        {
            "finish/take_cursor": [
                ("AND jobs_active.fence_token = %(fence_token)s::bigint", "AND true"),
                (
                    "    jobs_active.fence_token\nFROM",
                    "    %(fence_token)s::bigint\nFROM",
                ),
            ]
        },
        oracle=only_its_owner_takes_a_cursor,
    ),
    Mutant(
        "take a cursor from the next attempt",
        {
            "finish/take_cursor": [
                ("WHERE kept.fence_token <= excluded.fence_token", "WHERE true"),
            ]
        },
        oracle=a_look_that_has_waited_for_the_next_owner_is_refused,
    ),
    Mutant(
        "save a cursor without the job's token",
        {
            "finish/save_cursor": [
                ("AND jobs_active.fence_token = %(fence_token)s::bigint", "AND true"),
            ]
        },
        oracle=only_its_owner_moves_a_cursor,
    ),
    Mutant(
        "save a cursor without its own token",
        {
            "finish/save_cursor": [
                ("AND job_cursors.fence_token = %(fence_token)s::bigint", "AND true"),
            ]
        },
        oracle=a_step_that_has_waited_for_the_next_owner_is_refused,
    ),
    Mutant(
        "complete without the token",
        {"finish/complete_jobs": TOKEN},
        (ZOMBIE,),
        a_stale_token_is_refused,
    ),
    Mutant(
        "complete without the worker",
        {"finish/complete_jobs": WORKER},
        ("a token issued twice, complete",),
        another_worker_is_refused,
    ),
    Mutant(
        "complete without the status",
        {"finish/complete_jobs": RUNNING},
        oracle=a_job_that_does_not_run_is_refused,
    ),
    Mutant(
        "complete without the request to cancel",
        {"finish/complete_jobs": [("jobs_active.cancel_requested", "false")]},
        ("cancel and complete",),
    ),
    # Where an attempt is ended and where it is renewed, its row is locked under the fence and
    # then written under the fence. The second repeats the first: a locked row cannot change.
    Mutant(
        "end without the token", {"finish/end_attempts": TOKEN}, oracle=a_stale_token_is_refused
    ),
    Mutant(
        "end without the worker",
        {"finish/end_attempts": WORKER},
        ("a token issued twice, fail",),
        another_worker_is_refused,
    ),
    Mutant(
        "end without the status",
        {"finish/end_attempts": RUNNING},
        oracle=a_job_that_does_not_run_is_refused,
    ),
    Mutant(
        "end without the request to cancel",
        {"finish/end_attempts": [("job.cancel_requested OR", "")]},
        ("cancel and fail", "cancel and snooze"),
    ),
    Mutant(
        "end without the lock",
        {"finish/end_attempts": [("        FOR UPDATE\n", "")]},
        ("fail and reap", "complete and fail"),
    ),
    Mutant(
        "renew though progress stands still",
        {"finish/renew_leases": [("    WHERE given.extends\n", "")]},
        oracle=a_stalled_lease_is_not_renewed,
    ),
    Mutant(
        "renew without the token", {"finish/renew_leases": TOKEN}, oracle=a_stale_token_is_refused
    ),
    Mutant(
        "renew without the worker",
        {"finish/renew_leases": WORKER},
        ("a token issued twice, complete",),
        another_worker_is_refused,
    ),
    Mutant(
        "requeue what is in flight",
        {
            "claim/find_orphaned_claims": [
                ("AND jobs_active.fence_token <> ALL (%(fence_tokens)s::bigint[])", "")
            ]
        },
        oracle=what_is_in_hand_has_an_answer,
    ),
    Mutant(
        "look without the token", {"finish/check_leases": TOKEN}, oracle=a_stale_token_is_refused
    ),
    Mutant(
        "look without the worker",
        {"finish/check_leases": WORKER},
        oracle=another_worker_is_refused,
    ),
    Mutant(
        "look without the status",
        {"finish/check_leases": RUNNING},
        oracle=a_job_that_does_not_run_is_refused,
    ),
    Mutant(
        "report without the token",
        {"finish/report_progress": TOKEN},
        oracle=a_stale_token_is_refused,
    ),
    Mutant(
        "report without the worker",
        {"finish/report_progress": WORKER},
        oracle=another_worker_is_refused,
    ),
    Mutant(
        "report without the status",
        {"finish/report_progress": RUNNING},
        oracle=a_job_that_does_not_run_is_refused,
    ),
    Mutant(
        "renew without the status",
        {"finish/renew_leases": RUNNING},
        oracle=a_job_that_does_not_run_is_refused,
    ),
    # The token and the worker in the writes of the reaper repeat what it has locked.
    Mutant(
        "reap without the lock",
        {"maintain/reap_leases": [FULL_LOCK]},
        ("complete and reap", "fail and reap", "two reapers"),
    ),
    Mutant(
        "reap a lease that is alive",
        {"maintain/reap_leases": [("AND jobs_active.lease_expires <", "AND 'infinity' >")]},
        oracle=a_live_lease_is_not_reaped,
    ),
    Mutant(
        "reap without an attempt",
        {
            "maintain/reap_leases": [
                ("    FROM expired\n),\nwaiting", "    FROM expired\n    WHERE false\n),\nwaiting")
            ]
        },
        ("complete and reap", ZOMBIE),
    ),
    Mutant(
        "reap without the request to cancel",
        {"maintain/reap_leases": [("WHEN found.cancel_requested", "WHEN false")]},
        ("cancel and reap",),
    ),
    Mutant(
        "reap a cancelled job as if its worker had ended it",
        {"maintain/reap_leases": [("        'django_pgjobs.exceptions.LeaseLost',\n", "NULL,\n")]},
        oracle=a_cancelled_attempt_is_lost_too,
    ),
    Mutant(
        "claim without the lock and without another look",
        {
            "claim/claim_jobs": [
                LOCK,
                ("FROM picked))\n        AND job.locked_at IS NULL", "FROM picked))"),
            ]
        },
        ("three claims of two jobs",),
    ),
    Mutant(
        "claim without the lock",
        {"claim/claim_jobs": [LOCK]},
        ("three claims of two jobs",),
    ),
    Mutant(
        "cap without the lock",
        {"room_under_cap": [("IF NOT pg_try", "IF false AND pg_try")]},
        ("three claims under a cap", "a new epoch and two claims under a cap"),
    ),
    Mutant(
        "lock a capped tenant and count in the snapshot of the claim",
        {"room_under_cap": [("LANGUAGE plpgsql", "LANGUAGE plpgsql STABLE")]},
        ("three claims under a cap",),
    ),
    Mutant(
        "cap of a queue",
        {
            "room_under_cap": [
                (
                    "AND jobs_active.tenant_id",
                    "AND queue_name = 'default' AND jobs_active.tenant_id",
                )
            ]
        },
        oracle=a_cap_counts_what_runs,
    ),
    Mutant(
        "claim for a capped tenant that is alone",
        {"claim/claim_jobs_of_tenant": [(", (SELECT room FROM cap)", "")]},
        oracle=a_cap_counts_what_runs,
    ),
    Mutant(
        "claim from a paused queue",
        {"tenants_with_jobs": [("AND queue_config.paused", "AND false")]},
        oracle=a_paused_queue_gives_nothing,
    ),
    Mutant(
        "start what has expired",
        {"claim/claim_jobs": [("job.expires_at IS NOT NULL", "false")]},
        oracle=what_has_expired_is_not_started,
    ),
    Mutant(
        "start what has expired of one tenant",
        {"claim/claim_jobs_of_tenant": [("job.expires_at IS NOT NULL", "false")]},
        oracle=what_has_expired_is_not_started,
    ),
    Mutant(
        "parts that nobody can take",
        {"claim/claim_jobs": [("WHEN %(first_takes_all)s::boolean", "WHEN false")]},
        oracle=what_cannot_be_taken_holds_up_nobody,
    ),
    Mutant(
        "a mean over tenants at their caps",
        {"claim/claim_jobs": [("avg(weight) FILTER (WHERE room > 0)", "avg(weight)")]},
        oracle=who_is_at_its_cap_does_not_count_for_the_mean,
    ),
    Mutant(
        "cap counted from the lowest epoch of the moment",
        {
            "room_under_cap": [
                (
                    "generate_series(oldest,",
                    "generate_series((SELECT last_value FROM jobs_running_epoch_low "
                    "WHERE protocol.pause('counting')),",
                )
            ]
        },
        ("the end of an epoch and a cap that is used",),
    ),
    Mutant(
        "an epoch of running rows ends while rows are left",
        {
            "epochs/raise_running_epoch_low": [
                ("AND jobs_active.locked_at IS NOT NULL", "AND false"),
            ]
        },
        ("the end of an epoch, a renewal and a cap that is used",),
    ),
    Mutant(
        "an epoch of running rows ends while a claim is under way",
        {"epochs/list_claims": [("WHERE pg_locks", "WHERE false AND pg_locks")]},
        ("a new epoch, a claim under a cap, and then the next one",),
    ),
    Mutant(
        "an epoch ends while rows are left",
        {
            "epochs/raise_epoch_low": [
                (
                    "    WHERE NOT EXISTS (SELECT FROM kept",
                    "    WHERE false AND NOT EXISTS (SELECT FROM kept",
                )
            ]
        },
        ("a new epoch and a claim that is undone",),
    ),
    Mutant(
        "a sweep that finds no pending rows",
        {
            "epochs/restamp_pending": [
                ("epoch < (SELECT place.oldest FROM place)", "epoch < 0"),
            ]
        },
        ("a new epoch and a late commit",),
    ),
    Mutant(
        "a sweep that believes every floor",
        {
            "epochs/restamp_pending": [
                (
                    "OR (jobs_active.claim_order, jobs_active.id) <",
                    "OR false AND (jobs_active.claim_order, jobs_active.id) <",
                ),
            ]
        },
        ("a backlog is kept, a claim and a late commit",),
    ),
    Mutant(
        "a floor behind rows that another session has locked",
        {
            "epochs/write_floors": [
                (
                    "LIMIT 1\n        ) AS front",
                    "LIMIT 1\n            FOR NO KEY UPDATE SKIP LOCKED\n        ) AS front",
                ),
            ]
        },
        ("floors are written again, a claim and one that is undone",),
    ),
    Mutant(
        "claim through an open breaker",
        {
            name: [("WHERE breakers.state <> 'closed'", "WHERE false")]
            for name in ("claim/claim_jobs", "claim/claim_jobs_of_tenant")
        },
        oracle=an_open_breaker_keeps_its_jobs,
    ),
    Mutant(
        "hold probes, too",
        {
            name: [("WHEN NOT job.is_probe", "WHEN true")]
            for name in ("claim/claim_jobs", "claim/claim_jobs_of_tenant")
        },
        oracle=a_probe_is_let_through,
    ),
    Mutant(
        "hold what is not of the breaker",
        {"claim/claim_jobs": [("THEN job.job_name", "THEN 'tests.noop'")]},
        oracle=what_a_breaker_does_not_name_is_claimed,
    ),
    Mutant(
        "charge jobs for an outage",
        {"finish/end_attempts": [("breakers.state <> 'closed'", "false")]},
        oracle=a_failure_behind_an_open_breaker_is_free,
    ),
    Mutant(
        "excuse failures behind a closed breaker",
        {"finish/end_attempts": [("breakers.state <> 'closed'", "true")]},
        oracle=any_other_failure_counts,
    ),
    Mutant(
        "excuse failures behind the breaker of others",
        {"finish/end_attempts": [("AND job.job_name = ANY (breakers.job_names)", "")]},
        oracle=any_other_failure_counts,
    ),
    Mutant(
        "run twice behind a breaker what may run once",
        {"finish/end_attempts": [(" OR job.runs_once", "")]},
        oracle=one_run_is_one_run_behind_a_breaker,
    ),
    Mutant(
        "reap a suspect like any other",
        {"maintain/reap_leases": [("SELECT found.is_suspect AND", "SELECT false AND")]},
        oracle=a_suspect_is_buried,
    ),
    Mutant(
        "bury every suspect of a lost worker",
        {"maintain/reap_leases": [("AND NOT owners.had_company AS", "AS")]},
        oracle=suspects_in_company_are_not_buried,
    ),
    Mutant(
        "take one shard for all that a worker had",
        {"maintain/reap_leases": [("%(has_shards)s::boolean OR ", "")]},
        oracle=a_suspect_alone_on_its_shard_is_not_buried,
    ),
    Mutant(
        "clear a suspect that has not run",
        {"finish/end_attempts": [("WHEN owned.outcome = 'released' THEN jobs_active.losses", "")]},
        oracle=a_release_clears_no_suspect,
    ),
    Mutant(
        "charge the neighbours of a killer",
        {"maintain/reap_leases": [("count(*) > 1 OR EXISTS (", "false AND EXISTS (")]},
        oracle=company_costs_no_attempt,
    ),
    Mutant(
        "run twice what may run once",
        {"maintain/reap_leases": [("WHEN found.runs_once THEN", "WHEN false THEN")]},
        oracle=one_run_is_one_run,
    ),
    Mutant(
        "redrive a copy",
        {
            "administer/redrive_jobs": [
                (
                    "    WHERE jobs_completed.id = ANY (ARRAY",
                    "    WHERE false AND jobs_completed.id = ANY (ARRAY",
                )
            ]
        },
        ("two redrives",),
    ),
    Mutant(
        "let jobs through limits without the lock",
        {"gates/lock_gates": NO_GATE_LOCK},
        ("three ask at a limit of one",),
    ),
    Mutant(
        "lock a limit and look at it in one snapshot",
        {"gates/lock_gates": NO_GATE_LOCK, "gates/take_permits": [LOCK_WITHIN]},
        ("three ask at a limit of one",),
    ),
    Mutant(
        "let jobs of a group through without the lock",
        {"gates/lock_gates": NO_GATE_LOCK},
        ("one of a group joins while the next begins",),
    ),
    Mutant(
        "order a group by ids",
        {"pgjobs_next_of_group": [("ORDER BY job_places.place", "ORDER BY job_places.job_id")]},
        ("three of a group ask",),
    ),
    Mutant(
        "let jobs through a limit that could not be written",
        {"gates/take_permits": [("            AND rooms.period IS NOT NULL\n", "")]},
        oracle=nobody_passes_a_limit_without_a_row,
    ),
    Mutant(
        "let the new ones overtake who waits",
        {"gates/take_permits": [("heads.id IS NULL", "true")]},
        oracle=new_jobs_do_not_overtake_those_in_line,
    ),
    Mutant(
        "leave no mark on whom others wait for",
        {"dependencies/watch_jobs": [("SET batch_id = jobs_active.id", "SET batch_id = NULL")]},
        ("one ends while another begins to wait for it",),
    ),
    Mutant(
        "cancel dependents while others are redriven",
        {
            "dependencies/begin_cancellations": [
                ("pg_try_advisory_xact_lock(1785881956", "pg_try_advisory_xact_lock(0")
            ]
        },
        ("a job is redriven while others are cancelled because of it",),
    ),
    Mutant(
        "redrive jobs while dependents are cancelled",
        {
            "dependencies/lock_cancellations": [
                ("pg_advisory_xact_lock_shared(1785881956", "pg_advisory_xact_lock_shared(0")
            ]
        },
        ("a job is redriven while others are cancelled because of it",),
    ),
    Mutant(
        "call jobs when their last parent has ended",
        {
            "dependencies/resolve_dependents": [
                ("WHERE edge.job_id = waiting.id", "WHERE edge.job_id = 0")
            ]
        },
        oracle=nobody_runs_before_its_parents,
    ),
    Mutant(
        "take a key that another session has just taken",
        {"keys/take_keys": [("WHERE kept.expires_at <= statement_timestamp()", "WHERE true")]},
        ("two take a free key",),
    ),
    Mutant(
        "give new arguments to who has begun",
        {"keys/lock_debounced": [("jobs_active.started_at IS NOT NULL", "false")]},
        ("a job gets new arguments while it is claimed",),
    ),
    Mutant(
        "forget the key of a job that waits",
        {"keys/prune_keys": [("jobs_active.started_at IS NOT NULL", "true")]},
        oracle=a_key_is_kept_while_its_job_waits,
    ),
    Mutant(
        "forget what was enqueued in the last minute",
        {"quotas/admit_jobs": [("coalesce(used.jobs, 0) + quota.jobs", "quota.jobs")]},
        oracle=a_quota_is_used_up,
    ),
    Mutant(
        "schedules without the lock",
        {
            "schedules/lock_due_schedules": [
                ("FOR NO KEY UPDATE OF cron_schedules SKIP LOCKED", "")
            ]
        },
        ("two schedulers and jobs that must not overlap",),
    ),
    Mutant(
        "a job for a slot that has fired",
        {"schedules/fire_slots": [("ON CONFLICT (schedule_id, slot_at) DO NOTHING", CONFLICT)]},
        ("one slot fired twice",),
        a_slot_fires_once,
    ),
    Mutant(
        "a mark of what was dealt with that goes back",
        {
            "schedules/advance_schedules": [
                (
                    "greatest(cron_schedules.last_slot_at, moved.handled_until)",
                    "moved.handled_until",
                )
            ]
        },
        oracle=the_mark_of_a_schedule_does_not_go_back,
    ),
    Mutant(
        "slots from before a schedule was resumed",
        {
            "schedules/lock_due_schedules": [
                (
                    "greatest(cron_schedules.active_since, cron_schedules.last_slot_at)",
                    "cron_schedules.last_slot_at",
                )
            ]
        },
        oracle=no_slot_from_before_a_schedule_was_resumed,
    ),
    Mutant(
        "schedules that are paused",
        {"schedules/lock_due_schedules": [("WHERE cron_schedules.enabled", "WHERE true")]},
        oracle=a_paused_schedule_does_not_fire,
    ),
    Mutant(
        "schedules that are removed",
        {"schedules/lock_due_schedules": [("AND cron_schedules.removed_at IS NULL", "AND true")]},
        oracle=a_removed_schedule_does_not_fire,
    ),
    Mutant(
        "keep the turn of a job that is put off",
        {"administer/reschedule_jobs": [("moved.status = 'scheduled'", "false")]},
        oracle=whoever_is_put_off_loses_its_turn,
    ),
    *(
        Mutant(
            f"end a job without its hook in {statement}",
            {statement: [("pgjobs_after_end(jobs_completed)", "NULL::bigint")]},
            oracle=a_hook_follows(end),
        )
        for statement, end in ENDS.items()
    ),
    Mutant(
        "expire what runs",
        {
            "maintain/expire_jobs": [
                ("AND jobs_active.status <> 'running'", ""),
                ("jobs_active.started_at IS NULL", "true"),
            ]
        },
        ("expire and claim",),
    ),
]
