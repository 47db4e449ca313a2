"""Lateness: which unfinished jobs are late, and the data needed to say why.

A job is late when it has been due for longer than its queue's target, whatever holds it. A running
job is late when it has not advanced for far longer than a usual run. A job that depends on others
is late only if one of those is late or failing: until then it isn't its turn.

A gate is named by a string, such as ``job 42`` or ``limit api``. A limit or a breaker may have a
separate gate for each key, such as a tenant or a host: ``limit api/KEY``. A gate's blockers are
the jobs that keep it closed, such as a parent or the first job of a group.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import Final

from ...definitions.registry import registry
from ...exceptions import UnknownJob
from ...handler.errors import was_refused
from ...handler.lifecycle import TIME_LIMIT
from ...schema.gate_names import BATCH, BREAKER, JOB, LIMIT, host_breaker_name
from ...states import EVENT_JOBS, JobStatus
from ...store.execute import Executor
from ...store.gates.breakers import BreakerState
from ...store.monitoring import stuck
from ...store.monitoring.gates import ExhaustedLimit, list_exhausted_limits
from ...store.monitoring.jobs import TenantCap, UsualTime, list_caps, read_usual_times
from ...store.monitoring.queues import DEFAULT_TARGET_WAIT
from .problems import COUNT_AT_MOST

#: Bounds on what one check reads: the gates of each kind, the blockers of each gate, the attempts
#: of each error, the keys of each breaker, and the rows of other lists.
MAX_GATES_PER_KIND: Final = 500
MAX_BLOCKERS_PER_GATE: Final = 10
_ATTEMPTS_EACH: Final = 200
_KEYS_EACH: Final = 20
ROWS_AT_MOST: Final = 1_000

#: How far back to read failures and finished members, and the run times of a weekly job.
RECENT: Final = timedelta(days=1)
USUAL_WITHIN: Final = timedelta(days=8)

#: Workers retry a job that their code cannot run at least this often.
REFUSED_WITHIN: Final = timedelta(minutes=15)

#: A job that reports progress and has no history may go this long without advancing.
_MAX_IDLE_WITH_PROGRESS: Final = timedelta(hours=1)

#: Jobs may keep a limit closed by raising ``LimitExhausted`` for this long, if no job is late.
_EXHAUSTED_FOR: Final = timedelta(minutes=10)

#: This many failures of one job, or skips of one schedule, are no longer chance.
_MIN_REPEATS: Final = 3

#: Failures in a row, across all jobs with one name. A streak is reported when it has lasted for
#: ``_STREAK_FOR``, and a long streak at once.
_STREAK: Final = 5
_LONG_STREAK: Final = 100
_STREAK_FOR: Final = timedelta(minutes=1)

#: If the webhook endpoints on this many hosts have gone down since the last successful delivery,
#: the fault is probably the site's.
MANY_HOSTS: Final = 3


@dataclass(frozen=True, kw_only=True)
class Backlog:
    """The unfinished work that is not pending and may be late.

    Attributes:
        blocked: the blocked jobs that are due, late or not.
        blockers: by gate, the jobs that keep late jobs, batches and schedules waiting.
        limits: by gate, the limits that have late jobs.
        exhausted: the limits that jobs have recently reported as exhausted.
        runs: the jobs that have been running for long.
        usual: by name, the usual run times of the jobs in ``runs``.
        caps: the caps of those jobs' tenants.
        failures: the recent failures, by error and job name.
        batches: the *quiet* batches, in which no job has finished for a while.
        skipped: the schedules that keep being skipped because an earlier job is unfinished.
        missing: the names that schedules enqueue, and that no job has.
        overlapping: the names that schedules enqueue without a limit on overlap.
        customer_outage_gates: the gates of the open breakers that are only a customer's problem.
        errors_by_breaker: for each breaker that opens per key, the errors of the jobs it blocks.
    """

    blocked: list[stuck.BlockedJobs] = field(default_factory=list)
    blockers: dict[str, list[stuck.Blocker]] = field(default_factory=dict)
    limits: dict[str, stuck.LimitRule] = field(default_factory=dict)
    exhausted: list[ExhaustedLimit] = field(default_factory=list)
    runs: list[stuck.LongRun] = field(default_factory=list)
    usual: dict[str, UsualTime] = field(default_factory=dict)
    caps: list[TenantCap] = field(default_factory=list)
    failures: list[stuck.Failures] = field(default_factory=list)
    batches: list[stuck.QuietBatch] = field(default_factory=list)
    skipped: list[stuck.SkippedSchedule] = field(default_factory=list)
    missing: list[stuck.ScheduledName] = field(default_factory=list)
    overlapping: list[stuck.ScheduledName] = field(default_factory=list)
    customer_outage_gates: Collection[str] = ()
    errors_by_breaker: dict[str, list[stuck.GateError]] = field(default_factory=dict)


def read_backlog(
    connection: Executor,
    now: datetime,
    expected_waits: Collection[str],
    breakers: list[BreakerState],
) -> Backlog:
    """Read the backlog. The number of rows read is bounded, however many jobs there are."""
    since = now - RECENT
    customer_outage_gates = _find_customer_outages(connection, breakers)
    blocked = [jobs for jobs in read_blocked(connection) if jobs.gate not in customer_outage_gates]
    runs = stuck.list_long_runs(connection, limit=ROWS_AT_MOST)
    # A batch is quiet if none of its jobs has finished for a while.
    batches = stuck.list_quiet_batches(connection, since=since, walked=MAX_GATES_PER_KIND)
    skipped = stuck.list_skipped_schedules(
        connection, skips=_MIN_REPEATS, limit=MAX_GATES_PER_KIND
    )
    failures = read_failures(connection, now)
    # Find the jobs that the late jobs, quiet batches and skipped schedules are waiting for.
    gates = {
        *(jobs.gate for jobs in blocked if is_late(jobs)),
        *(f"{BATCH}{batch.id}" for batch in batches),
        *(f"{JOB}{schedule.job_id}" for schedule in skipped),
    }
    blockers = defaultdict(list)
    for job in stuck.list_blockers(connection, gates, most=MAX_BLOCKERS_PER_GATE):
        # A snoozed (RETRYABLE) job counts as stuck once it has lingered: it began its work more
        # than half of the target wait time ago. One in EXPECTED_WAITS may snooze for any time.
        may_snooze = job.status == JobStatus.RETRYABLE and job.job_name in expected_waits
        blockers[job.gate].append(replace(job, has_lingered=False) if may_snooze else job)
    names = {run.job_name for run in runs}
    limits = {gate.removeprefix(LIMIT) for gate in gates if gate.startswith(LIMIT)}
    scheduled = stuck.list_scheduled_names(connection, limit=ROWS_AT_MOST)
    return Backlog(
        blocked=blocked,
        blockers=dict(blockers),
        limits={rule.gate: rule for rule in stuck.list_limit_rules(connection, limits)},
        exhausted=list_exhausted_limits(connection, walked=COUNT_AT_MOST),
        runs=runs,
        usual=read_usual_times(connection, names, most=100, within=USUAL_WITHIN),
        caps=list_caps(connection, {run.tenant_id for run in runs}),
        failures=failures,
        batches=batches,
        skipped=skipped,
        missing=[name for name in scheduled if _is_missing(name.job_name, failures)],
        overlapping=[name for name in scheduled if name.overlapping],
        customer_outage_gates=customer_outage_gates,
        errors_by_breaker=_read_errors_by_breaker(
            connection, breakers, customer_outage_gates, since
        ),
    )


def _read_errors_by_breaker(
    connection: Executor,
    breakers: list[BreakerState],
    customer_outage_gates: Collection[str],
    since: datetime,
) -> dict[str, list[stuck.GateError]]:
    """Return the errors of the jobs that per-key breakers block, except in customers' outages.

    They are grouped by ``keyed_by``, which is the breaker's name without the key.
    """
    by_declared: defaultdict[str, list[str]] = defaultdict(list)
    for breaker in breakers:
        gate = BREAKER + breaker.name
        if breaker.keyed_by and gate not in customer_outage_gates:
            by_declared[breaker.keyed_by].append(gate)
    return {
        name: stuck.list_gate_errors(
            connection, gates[:_KEYS_EACH], since=since, most=MAX_BLOCKERS_PER_GATE
        )
        for name, gates in by_declared.items()
    }


def _find_customer_outages(connection: Executor, breakers: list[BreakerState]) -> set[str]:
    """Return the gates of the breakers that are open because a customer's webhook is down.

    Return none if so many hosts are down that the fault seems to be the site's.
    """
    # The breaker of the job that delivers outbox events knows which hosts are customers'.
    outbox_job = registry.find(EVENT_JOBS[0])
    outbox = outbox_job.breaker if outbox_job else None
    # For each customer's host, the time since its breaker last changed state.
    down_for: dict[str, timedelta] = {}
    customer_outage_gates = set()
    for breaker in breakers:
        host = host_breaker_name(breaker.name)
        if outbox and outbox._belongs_to_customer(host):  # noqa: SLF001
            down_for[host] = min(breaker.changed_for, down_for.get(host, timedelta.max))
            customer_outage_gates.add(BREAKER + breaker.name)
    if len(down_for) >= MANY_HOSTS:
        # Look for a delivery that has succeeded since the last few hosts went down. The outbox job
        # has a usual run time only if there was one.
        within = min(sorted(down_for.values())[MANY_HOSTS - 1], USUAL_WITHIN)
        if not read_usual_times(connection, EVENT_JOBS[:1], most=ROWS_AT_MOST, within=within):
            return set()
    return customer_outage_gates


def read_blocked(
    connection: Executor, tenants: Collection[int] | None = None
) -> list[stuck.BlockedJobs]:
    """Return the blocked jobs that are due, the longest wait first."""
    return stuck.list_blocked_jobs(
        connection, gates_each=MAX_GATES_PER_KIND, most=COUNT_AT_MOST, tenants=tenants
    )


def read_failures(
    connection: Executor, now: datetime, tenants: Collection[int] | None = None
) -> list[stuck.Failures]:
    """Return the recent failures by error and job name."""
    return stuck.list_failures(
        connection,
        since=now - RECENT,
        most=_ATTEMPTS_EACH,
        examined=COUNT_AT_MOST,
        limit=MAX_GATES_PER_KIND,
        tenants=tenants,
    )


def is_late(jobs: stuck.BlockedJobs) -> bool:
    """Return whether blocked jobs have been due for longer than their target."""
    return jobs.age > jobs.target


def stays_exhausted(limit: ExhaustedLimit, blocked: Collection[stuck.BlockedJobs]) -> bool:
    """Return whether a limit has been exhausted for long enough to report it."""
    # If it blocks late jobs, half of their target wait time is already too long.
    half_targets = [jobs.target / 2 for jobs in blocked if is_late(jobs)]
    return limit.age > min([_EXHAUSTED_FOR, *half_targets])


def is_dependency(gate: str) -> bool:
    """Return whether the jobs at a gate wait for a parent job or a batch."""
    return gate.startswith((JOB, BATCH))


def limit_or_breaker_name(gate: str) -> str:
    """Return the name of a gate's limit or breaker, without its key."""
    return gate.partition(" ")[2].partition("/")[0]


def seems_hung(run: stuck.LongRun, usual: UsualTime | None, *, share: float = 1) -> bool:
    """Return whether a job has not advanced for this share of the time that it may take.

    A job within a timeout that it declares is never hung, whatever is usual for its name.
    """
    definition = registry.find(run.job_name)
    timeout = definition.timeout if definition else None
    # A Celery task keeps its time limit in an attribute of its handler.
    if definition and (seconds := getattr(definition.function, TIME_LIMIT, None)):
        timeout = timedelta(seconds=float(seconds))
    # ``idle_for`` is the time since the job started, reported progress or finished a step.
    max_idle = definition.progress_timeout if definition else None
    if (timeout and run.age <= timeout) or (max_idle and run.idle_for <= max_idle):
        return False
    # Work out how long the job may go without advancing, from its usual run time if it has one.
    # ``run.target`` is its queue's target wait time, and ``DEFAULT_TARGET_WAIT`` is the default
    # one.
    longest = run.target
    if usual is not None:
        longest = max(min(run.target, DEFAULT_TARGET_WAIT), 5 * usual.median, 2 * usual.longest)
    elif run.has_progress and not timeout:
        longest = max(run.target, _MAX_IDLE_WITH_PROGRESS)
    return run.idle_for > share * longest


def keeps_failing(failures: stuck.Failures) -> bool:
    """Return whether one job has failed repeatedly, or all jobs with the name do."""
    if not failures.jobs:
        return False
    # ``age`` is the time since the first failing job started. ``attempts`` is the most that one
    # job has used, and ``streak`` counts the failures since a job with this name last succeeded.
    if failures.attempts >= _MIN_REPEATS and failures.age > failures.target:
        # One job has failed repeatedly, for longer than the target wait time.
        return True
    # Otherwise, all jobs with the name must fail, either very often or for a while.
    if failures.streak >= _LONG_STREAK:
        return True
    without_success = min(failures.age, failures.success_age or failures.age)
    return failures.streak >= _STREAK and without_success > min(failures.target, _STREAK_FOR)


def is_unknown_job(error_class: str | None) -> bool:
    """Return whether a worker refused a job because it doesn't know the name."""
    return (error_class or "").endswith(f".{UnknownJob.__name__}")


def _is_missing(name: str, failures: Collection[stuck.Failures]) -> bool:
    """Return whether no job has this name.

    That this process doesn't know the name isn't enough, because it may belong to another code
    base. Either this process has the job's module, or a worker has refused the job.
    """
    if registry.find(name) is not None:
        return False
    module = name.rpartition(".")[0]
    # Skip Celery's (foreign) tasks. Their names are often chosen freely, not after their modules.
    job_names = (job_name for job in registry if not job.is_foreign for job_name in job.names)
    if module and any(job_name.rpartition(".")[0] == module for job_name in job_names):
        return registry.load(name) is None
    return any(
        failure.job_name == name
        and was_refused(failure.fingerprint)
        and is_unknown_job(failure.error_class)
        and failure.last_age < REFUSED_WITHIN
        for failure in failures
    )
