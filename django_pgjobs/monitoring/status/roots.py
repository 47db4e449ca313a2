"""Root causes: trace late jobs, batches and schedules to the job or gate that holds them up.

Suppose that job 42 hangs, and the jobs that depend on it are late. They are blocked at the gate
``job 42`` (their ``held_by``), and job 42 is that gate's blocker: a job that keeps it closed. This
module reports both problems, and makes the hung job the cause of the late ones.

Other blockers are the members of a batch (``batch 7``), the first job of a group, and the jobs
that hold a limit's permits (``limit api``). A blocker may be blocked itself, so tracing a gate is
recursive.

Each problem is identified by a string, its ``key``, and problems with the same key are reported
together. A problem's ``cause`` is the key of the problem that explains it. If job 42 is named
``shop.export``, its problem has the key ``long_running:shop.export``, and that is the cause of the
late jobs' problem. An empty string stands for no key or no cause.

health.py calls ``CauseTracer.problems``. This module only decides which problems exist and how
they are linked, and stuck_problems.py words them.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final

from ...handler.errors import was_refused
from ...schema.gate_names import BATCH, BREAKER, GROUP, JOB, LIMIT, PAUSE
from ...states import EVENT_JOBS, JobStatus
from ...store.gates.breakers import BreakerState
from ...store.monitoring.queues import QueueState
from ...store.monitoring.stuck import BlockedJobs, Blocker, Failures, LimitRule, LongRun
from ...store.operations.pauses import JobPauseState
from . import stuck_problems
from .late_queues import explain_long_runs
from .lateness import (
    Backlog,
    is_dependency,
    is_late,
    keeps_failing,
    limit_or_breaker_name,
    seems_hung,
    stays_exhausted,
)
from .problems import Kind, Problem, Subject, problem_key

#: The start of the key of a problem about jobs that wait for a parent or a batch.
_DEPENDENTS_PREFIX: Final = "dependents"
#: The statuses of a job that is backing off after a failure, or is snoozed.
_POSTPONED: Final = frozenset({JobStatus.FAILED, JobStatus.RETRYABLE})


@dataclass(frozen=True, slots=True)
class _Trace:
    """Why the jobs at a gate are late.

    Attributes:
        key: the key of the problem that reports these jobs; empty if their wait is expected.
        cause: the key of that problem's cause, if any.
        blocker: the job that they are waiting for, if any.
    """

    key: str = ""
    cause: str = ""
    blocker: Blocker | None = None


#: The trace of jobs whose wait is no problem.
_EXPECTED_WAIT: Final = _Trace()


class CauseTracer:
    """Finds the problems in a backlog, and links each to the problem that causes it.

    A *suspect* is a job that looks hung or failing. It is *proven* once it has reached the
    threshold for a report. An unproven suspect is reported too as soon as something behind it is
    late, so that a symptom is never announced before its cause.

    The work has three parts. The constructor finds the suspects. ``problems`` then goes through
    the late work. For each gate, ``_trace`` finds the blocker that is stuck, and ``_find_cause``
    finds the problem that explains that job, by tracing its own gate if it is blocked too.

    Args:
        others: the problems that were found elsewhere.
        breakers: the declared circuit breakers that are open. One with a separate state for each
            tenant or argument counts if any of those is open.
        muted: the fingerprints of muted errors.
        slow_limits: the names of the limits that are slow on purpose.
    """

    def __init__(
        self,
        backlog: Backlog,
        *,
        others: Sequence[Problem],
        queues: Sequence[QueueState],
        breakers: Sequence[BreakerState],
        pauses: Sequence[JobPauseState],
        muted: Collection[str],
        slow_limits: Collection[str],
    ) -> None:
        self._backlog = backlog
        self._others = others
        self._other_keys = {problem.key for problem in others}
        self._queues = {queue.queue_name: queue for queue in queues}
        self._pauses_by_gate = {f"{PAUSE}{pause.job_name}": pause for pause in pauses}
        self._slow_limits = slow_limits
        # By gate, the blocked jobs that have been due for longer than their target wait time.
        self._late_by_gate: defaultdict[str, list[BlockedJobs]] = defaultdict(list)
        for jobs in filter(is_late, backlog.blocked):
            self._late_by_gate[jobs.gate].append(jobs)
        # The suspects' problems, by key.
        self._suspects: dict[str, Problem] = {}
        # The keys of the suspects' problems that are proven.
        self._proven_keys: set[str] = set()
        # The key of a suspect's problem: by job id for hung jobs, and by name for failing ones.
        self._hung_key_by_id: dict[int, str] = {}
        self._failing_key_by_name: dict[str, str] = {}
        self._traces_by_gate: dict[str, _Trace] = {}
        # The batches in which no job has finished for a while.
        self._quiet_batches_by_gate = {f"{BATCH}{batch.id}": batch for batch in backlog.batches}
        self._add_hung_suspects()
        self._add_failing_suspects(breakers, muted)

    def problems(self) -> list[Problem]:
        """Return the problems, causes and symptoms alike, including the others."""
        exhausted = {problem.key: problem for problem in self._exhausted_limit_problems()}
        symptoms = [
            *map(self._blame_hung_jobs, self._others),
            *exhausted.values(),
            # Skip a limit that is already reported as exhausted, because its jobs raised
            # LimitExhausted. The gate's problem would wrongly advise raising it.
            *(problem for problem in self._gate_problems() if problem.key not in exhausted),
            *self._batch_problems(),
            *self._schedule_problems(),
        ]
        # Report a suspect if it is proven, causes a symptom, or causes another reported suspect.
        reported_keys = self._proven_keys | {problem.cause for problem in symptoms}
        reported_keys |= {
            problem.cause for key, problem in self._suspects.items() if key in reported_keys
        }
        return [
            *symptoms,
            *(problem for key, problem in self._suspects.items() if key in reported_keys),
        ]

    def _add_hung_suspects(self) -> None:
        """Add the running jobs that look hung as suspects, with one problem per job name."""
        by_name: defaultdict[str, list[LongRun]] = defaultdict(list)
        for run in self._backlog.runs:
            # The problem of an unresponsive worker covers its jobs.
            if problem_key("worker", run.worker_id) not in self._other_keys:
                by_name[run.job_name].append(run)
        for name, runs in by_name.items():
            usual = self._backlog.usual.get(name)
            # A job is a suspect after half of the time at which it counts as hung.
            suspects = [run for run in runs if seems_hung(run, usual, share=0.5)]
            hung = [run for run in suspects if seems_hung(run, usual)]
            if not suspects:
                continue
            described = hung if hung else suspects
            problem = stuck_problems.long_run_problem(described, usual)
            problem = _blame_lock_holder(problem, described)
            problem = self._add_tenant_cap_advice(problem, runs)
            self._add_suspect(problem, is_proven=bool(hung))
            for run in suspects:
                self._hung_key_by_id.setdefault(run.id, problem.key)

    def _add_tenant_cap_advice(self, problem: Problem, runs: Sequence[LongRun]) -> Problem:
        """Add the advice to cap the tenant whose long jobs fill the queue.

        ``problem`` is about those long jobs. The late queue's problem has the same advice, but its
        alert isn't sent, because the alert about the long jobs comes first and replaces it.
        """
        queue = self._queues.get(runs[0].queue_name)
        capped = {other.name for other in self._others if other.subject is Subject.CAPPED_QUEUE}
        if queue is None or queue.is_paused or queue.queue_name in capped:
            return problem
        advice = explain_long_runs(queue, runs, self._backlog.caps)
        # The problem is an error if the jobs have a usual run time, which they have exceeded.
        if problem.is_error or any(run.lock_holder for run in runs):
            # Put the cap last: the jobs are known to be stuck, and it wouldn't free their slots.
            return problem.with_detail(problem.facts, *problem.remedies, *advice)
        return problem.with_detail(problem.facts, *advice, *problem.remedies)

    def _add_failing_suspects(
        self, breakers: Sequence[BreakerState], muted: Collection[str]
    ) -> None:
        """Add the failing jobs as suspects. If their breaker is open, it is their cause."""
        open_breaker_by_job = {
            name: breaker.name for breaker in breakers for name in breaker.job_names
        }
        for failure in self._backlog.failures:
            if not failure.jobs or failure.fingerprint in muted:
                continue
            if was_refused(failure.fingerprint):
                # A worker requeued these jobs because it couldn't run them.
                continue
            problem = stuck_problems.failing_problem(failure)
            breaker_name = open_breaker_by_job.get(failure.job_name)
            if breaker_name and self._may_explain(breaker_name, failure):
                problem = replace(problem, cause=problem_key("breaker", breaker_name))
            self._add_suspect(problem, is_proven=keeps_failing(failure))
            self._failing_key_by_name.setdefault(failure.job_name, problem.key)

    def _may_explain(self, breaker: str, failures: Failures) -> bool:
        """Return whether an open breaker may explain these failures.

        All outbox targets share their job names, so for them the error has to match too.
        """
        # The errors of the jobs that the breaker blocks, if it opens separately per host or the
        # like. ``EVENT_JOBS`` are the names of the jobs that deliver outbox events.
        errors = self._backlog.errors_by_breaker.get(breaker)
        if failures.job_name not in EVENT_JOBS or not errors:
            return True
        return any(error.fingerprint == failures.fingerprint for error in errors)

    def _add_suspect(self, problem: Problem, *, is_proven: bool) -> None:
        self._suspects[problem.key] = problem
        if is_proven:
            self._proven_keys.add(problem.key)

    def _blame_hung_jobs(self, problem: Problem) -> Problem:
        """Give a late queue a cause if hung jobs occupy half of the slots that it could use."""
        queue = self._queues.get(problem.name)
        if problem.subject != Subject.QUEUE or queue is None or not queue.is_busy:
            return problem
        hung = [run for run in self._backlog.runs if run.id in self._hung_key_by_id]
        hung_in_queue = [run for run in hung if run.queue_name == queue.queue_name]
        running_in_all_queues = sum(other.running for other in self._queues.values())
        # Check the queue's own jobs first, and then all jobs, because queues may share workers.
        for runs, running in ((hung_in_queue, queue.running), (hung, running_in_all_queues)):
            slots = max(running, queue.slots)
            if runs and len(runs) >= slots / 2:
                return replace(problem, cause=self._hung_key_by_id[runs[0].id])
        return problem

    def _exhausted_limit_problems(self) -> Iterator[Problem]:
        """Yield a problem for each limit that jobs have long been reporting as exhausted."""
        for limit in self._backlog.exhausted:
            gate = LIMIT + limit.name
            # The gate of one of the limit's keys has a suffix, as in "limit api/tenant-7".
            blocked = [
                jobs for jobs in self._backlog.blocked if jobs.gate.partition("/")[0] == gate
            ]
            if limit.name not in self._slow_limits and stays_exhausted(limit, blocked):
                yield stuck_problems.exhausted_limit_problem(limit, blocked)

    def _gate_problems(self) -> Iterator[Problem]:
        """Yield the problems of late blocked jobs. Gates that trace to the same key share one."""
        by_key: defaultdict[str, list[BlockedJobs]] = defaultdict(list)
        # Parents first, which keeps the recursion shallow in a long chain.
        for gate in sorted(self._late_by_gate, key=_parent_id):
            by_key[self._trace(gate).key] += self._late_by_gate[gate]
        for key, blocked in by_key.items():
            # Skip an expected wait, which has no key. Also skip a key that is already reported,
            # such as an open breaker's, whose problem counts the jobs.
            if not key or key in self._other_keys:
                continue
            blocked.sort(key=lambda jobs: -jobs.age)
            problem = self._gate_problem(key, blocked)
            # Of the gates that have a cause, the one with the longest wait decides.
            causes = (self._trace(jobs.gate).cause for jobs in blocked)
            yield replace(problem, cause=next(filter(None, causes), ""))

    def _gate_problem(self, key: str, blocked: Sequence[BlockedJobs]) -> Problem:
        """Describe late jobs by the first gate in ``blocked``, which has the longest wait."""
        gate = blocked[0].gate
        if limit := self._backlog.limits.get(gate):
            return stuck_problems.limit_problem(
                limit, blocked, self._backlog.blockers.get(gate, [])
            )
        if gate in self._pauses_by_gate:
            return stuck_problems.paused_job_problem(self._pauses_by_gate[gate], blocked)
        if blocker := self._trace(gate).blocker:
            return stuck_problems.behind_job_problem(key, blocked, blocker)
        return stuck_problems.blocked_problem(key, blocked)

    def _batch_problems(self) -> Iterator[Problem]:
        """Yield a problem for each batch that has stopped advancing and has a stuck member."""
        for gate, batch in self._quiet_batches_by_gate.items():
            if member := self._find_stuck_blocker(gate):
                problem = stuck_problems.stalled_batch_problem(batch, member)
                key = self._key_by_blocker("batch", member)
                yield replace(problem, key=key, cause=self._find_cause(member))

    def _schedule_problems(self) -> Iterator[Problem]:
        """Yield a problem for each schedule that keeps being skipped for an unfinished job."""
        for schedule in self._backlog.skipped:
            for job in self._backlog.blockers.get(f"{JOB}{schedule.job_id}", ()):
                problem = stuck_problems.skipped_schedule_problem(schedule, job)
                key = self._key_by_blocker("skipped", job)
                yield replace(problem, key=key, cause=self._find_cause(job))

    def _key_by_blocker(self, prefix: str, job: Blocker) -> str:
        """Return the key for a batch or a schedule that ``job`` holds up.

        It is based on the job's cause, or else on its name, and not on the batch or the schedule.
        So a hundred batches that are stalled for one reason share one alert.
        """
        return problem_key(prefix, self._find_cause(job) or job.job_name)

    def _trace(self, gate: str) -> _Trace:
        """Return why the jobs at a gate are late. The result is cached."""
        if gate not in self._traces_by_gate:
            # Store an empty result first. It ends the recursion if a member of a batch waits for
            # that batch.
            self._traces_by_gate[gate] = _Trace()
            self._traces_by_gate[gate] = self._trace_uncached(gate)
        return self._traces_by_gate[gate]

    def _trace_uncached(self, gate: str) -> _Trace:
        """Work out why the jobs at a gate are late, depending on the kind of gate."""
        blockers = self._backlog.blockers.get(gate)
        if gate in self._pauses_by_gate:
            return _Trace(problem_key("pause", self._pauses_by_gate[gate].job_name))
        breaker_key = problem_key("breaker", limit_or_breaker_name(gate))
        if gate.startswith(BREAKER) and breaker_key in self._other_keys:
            return _Trace(breaker_key)
        if limit := self._backlog.limits.get(gate):
            return self._trace_limit(gate, limit)
        queue = self._late_by_gate[gate][0].queue_name
        if not blockers:
            # Nothing keeps the gate closed, so the maintenance process should have opened it.
            return _Trace(problem_key("blocked", queue), cause=Kind.MAINTENANCE)
        if gate.startswith(GROUP):
            return self._trace_group(blockers[0], queue)
        return self._trace_dependency(gate, queue)

    def _trace_limit(self, gate: str, limit: LimitRule) -> _Trace:
        """Trace a limit to a stuck job that holds its permits, if there is one."""
        cause = self._find_cause(self._find_stuck_blocker(gate))
        # A limit may be slow on purpose, but that explains neither a stuck job that holds its
        # permits, nor a limit that is set to 0.
        is_slow_on_purpose = limit_or_breaker_name(gate) in self._slow_limits
        if is_slow_on_purpose and not cause and not limit.is_zero:
            return _EXPECTED_WAIT
        return _Trace(stuck_problems.limit_problem_key(limit), cause=cause)

    def _trace_group(self, first: Blocker, queue: str) -> _Trace:
        """Trace a group to its first job. A wait at a limit that is slow on purpose is fine."""
        cause = self._find_cause(first)
        gate = first.held_by or ""
        is_at_slow_limit = (
            gate.startswith(LIMIT) and limit_or_breaker_name(gate) in self._slow_limits
        )
        if is_at_slow_limit and not cause:
            return _EXPECTED_WAIT
        # Groups share a problem if they have the same cause or, without one, the same queue.
        return _Trace(problem_key("group", cause or queue), cause=cause, blocker=first)

    def _trace_dependency(self, gate: str, queue: str) -> _Trace:
        """Trace dependents to the parent job or batch member that is stuck, if there is one."""
        is_batch = gate.startswith(BATCH)
        # Waiting for a batch is expected as long as its members keep finishing.
        if is_batch and gate not in self._quiet_batches_by_gate:
            return _EXPECTED_WAIT
        job = self._find_stuck_blocker(gate)
        if job is None:
            return _EXPECTED_WAIT
        # The cause is the stalled batch's problem, or else whatever holds up the parent.
        cause = self._key_by_blocker("batch", job) if is_batch else self._find_cause(job)
        if job.held_by and cause.startswith(_DEPENDENTS_PREFIX):
            # The parent is itself a late dependent. A whole chain is one problem, which names the
            # job at its head.
            return self._trace(job.held_by)
        return _Trace(problem_key(_DEPENDENTS_PREFIX, cause or queue), cause=cause, blocker=job)

    def _find_stuck_blocker(self, gate: str) -> Blocker | None:
        """Return a gate's blocker that has a problem, or else one that keeps being postponed."""
        blockers = self._backlog.blockers.get(gate, ())
        if gate.startswith(BATCH):
            running_queues = {
                job.queue_name for job in blockers if job.status == JobStatus.RUNNING
            }
            blockers = [
                job for job in blockers if not self._is_behind_running_members(job, running_queues)
            ]
        for job in blockers:
            if self._find_cause(job):
                return job
        # A job has lingered if it began its work more than half of the target wait time ago.
        postponed = (job for job in blockers if job.has_lingered and job.status in _POSTPONED)
        return next(postponed, None)

    def _is_behind_running_members(self, member: Blocker, running_queues: Collection[str]) -> bool:
        """Return whether a member of a batch only waits behind other members that are running.

        In that case the batch is slow, not stalled. ``running_queues`` are the queues in which
        its members are running.
        """
        if limit := self._backlog.limits.get(member.held_by or ""):
            return bool(running_queues) and not limit.is_zero
        return member.status == JobStatus.PENDING and member.queue_name in running_queues

    def _find_cause(self, job: Blocker | None) -> str:
        """Return the key of the problem that explains why a job doesn't finish, or ""."""
        if job is None:
            return ""
        if job.held_by:
            # The job is blocked itself. That is a problem only if the jobs at its gate are late.
            return self._trace(job.held_by).key if job.held_by in self._late_by_gate else ""
        for key in self._list_possible_causes(job):
            if key in self._other_keys or key in self._suspects:
                return key
        return ""

    def _list_possible_causes(self, job: Blocker) -> list[str]:
        """Return the keys of the problems that, if they exist, explain a job's status."""
        if job.status == JobStatus.SCHEDULED:
            return []
        if job.status == JobStatus.RUNNING:
            unresponsive_worker = problem_key("worker", job.locked_by)
            return [unresponsive_worker, self._hung_key_by_id.get(job.id, "")]
        # This problem says that no worker can run jobs with this name.
        refused = problem_key("job", job.job_name)
        if job.status == JobStatus.PENDING:
            return [refused, problem_key("queue", job.queue_name), Kind.NO_WORKERS]
        if job.status == JobStatus.FAILED and job.has_lingered:
            return [refused, self._failing_key_by_name.get(job.job_name, "")]
        return [refused]


def _blame_lock_holder(problem: Problem, runs: Sequence[LongRun]) -> Problem:
    """If these jobs wait for a lock that another job holds, make that job the cause.

    They then share one alert with it. It need not be late itself.
    """
    holder = next((run.lock_holder for run in runs if run.lock_holder), None)
    if holder is None or holder.job_id is None or holder.job_name == problem.name:
        return problem
    key = problem_key(Kind.LONG_RUNNING, holder.job_name)
    return replace(problem, cause=key, alert_key=key)


def _parent_id(gate: str) -> int:
    """Return the id of the job or batch that a gate waits for, or 0 for any other gate."""
    return int(gate.partition(" ")[2]) if is_dependency(gate) else 0
