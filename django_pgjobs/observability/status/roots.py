"""Root causes: trace late jobs, batches and schedules to the job or gate that holds them up."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final

from ...definitions.attempts.errors import was_refused
from ...schema.gate_names import BATCH, BREAKER, GROUP, JOB, LIMIT, PAUSE
from ...states import EVENT_JOBS, JobStatus
from ...store.breakers import BreakerState
from ...store.monitoring.queues import QueueState
from ...store.monitoring.stuck import BlockedJobs, Blocker, Failures, LongRun
from ...store.pauses import JobPauseState
from . import stuck_problems as report
from .late_queues import explain_long_runs
from .lateness import (
    Backlog,
    declared_name,
    is_dependency,
    is_late,
    keeps_failing,
    seems_hung,
    stays_exhausted,
)
from .problems import Kind, Problem, Subject, problem_key

_DEPENDENTS: Final = "dependents"
_POSTPONED: Final = frozenset({JobStatus.FAILED, JobStatus.RETRYABLE})


@dataclass(frozen=True, slots=True)
class _Trace:
    """Why the jobs at a gate are late.

    Attributes:
        key: the problem that reports them; empty if their wait is expected.
        cause: the problem that explains that one, if any.
        job: the job that they are waiting for, if any.
    """

    key: str = ""
    cause: str = ""
    job: Blocker | None = None


class Tracer:
    """Derives the problems of a backlog, each with the key of its cause.

    A job that is about to be reported as hung or failing is a *suspect*. It is reported as soon
    as something behind it is late, so that a symptom is never announced before its cause.

    Args:
        others: the problems that were found elsewhere.
        breakers: the declared breakers that are open, at least for one key.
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
        self._known_keys = {problem.key for problem in others}
        self._queues = {queue.queue_name: queue for queue in queues}
        self._pauses = {f"{PAUSE}{pause.job_name}": pause for pause in pauses}
        self._slow_limits = slow_limits
        self._late: defaultdict[str, list[BlockedJobs]] = defaultdict(list)
        for jobs in filter(is_late, backlog.blocked):
            self._late[jobs.gate].append(jobs)
        self._suspects: dict[str, Problem] = {}
        self._proven: set[str] = set()
        #: The key of a suspect by its job's id if it is running, or else by its job's name.
        self._suspected: dict[int | str, str] = {}
        self._traces: dict[str, _Trace] = {}
        self._quiet = {f"{BATCH}{batch.id}": batch for batch in backlog.batches}
        self._find_long_runs()
        self._find_failures(breakers, muted)

    def problems(self) -> list[Problem]:
        """Return the problems, causes and symptoms alike, including the others."""
        exhausted = {problem.key: problem for problem in self._exhausted_limit_problems()}
        symptoms = [
            *map(self._blame_hung_jobs, self._others),
            *exhausted.values(),
            # The advice to raise such a limit would be wrong.
            *(problem for problem in self._gate_problems() if problem.key not in exhausted),
            *self._batch_problems(),
            *self._schedule_problems(),
        ]
        reported_keys = self._proven | {problem.cause for problem in symptoms}
        reported_keys |= {
            problem.cause for key, problem in self._suspects.items() if key in reported_keys
        }
        return [
            *symptoms,
            *(problem for key, problem in self._suspects.items() if key in reported_keys),
        ]

    def _find_long_runs(self) -> None:
        by_name: defaultdict[str, list[LongRun]] = defaultdict(list)
        for run in self._backlog.runs:
            # The problem of an unresponsive worker covers its jobs.
            if problem_key("worker", run.worker_id) not in self._known_keys:
                by_name[run.job_name].append(run)
        for name, runs in by_name.items():
            usual = self._backlog.usual.get(name)
            suspects = [run for run in runs if seems_hung(run, usual, share=0.5)]
            late = [run for run in suspects if seems_hung(run, usual)]
            if suspects:
                problem = report.long_run_problem(late or suspects, usual)
                problem = _blame_lock_holder(problem, late or suspects)
                problem = self._name_noisy_tenant(problem, runs)
                self._suspect(problem, [run.id for run in suspects], is_proven=bool(late))

    def _name_noisy_tenant(self, problem: Problem, runs: Sequence[LongRun]) -> Problem:
        """Add a late queue's advice, because this problem alerts first and replaces that one."""
        queue = self._queues.get(runs[0].queue_name)
        capped = {other.name for other in self._others if other.subject is Subject.CAPPED_QUEUE}
        if queue is None or queue.is_paused or queue.queue_name in capped:
            return problem
        advice = explain_long_runs(queue, runs, self._backlog.caps)
        if problem.is_error or any(run.lock_holder for run in runs):
            # The jobs are known to be stuck, and a cap wouldn't free their slots.
            return problem.with_detail(problem.facts, *problem.remedies, *advice)
        return problem.with_detail(problem.facts, *advice, *problem.remedies)

    def _find_failures(self, breakers: Sequence[BreakerState], muted: Collection[str]) -> None:
        guards = {name: breaker.name for breaker in breakers for name in breaker.job_names}
        for failure in self._backlog.failures:
            if (
                failure.jobs
                and failure.fingerprint not in muted
                and not was_refused(failure.fingerprint)
            ):
                problem = report.failing_problem(failure)
                if (guard := guards.get(failure.job_name)) and self._may_explain(guard, failure):
                    problem = replace(problem, cause=problem_key("breaker", guard))
                self._suspect(problem, [failure.job_name], is_proven=keeps_failing(failure))

    def _may_explain(self, breaker: str, failures: Failures) -> bool:
        """Return whether an open breaker may explain these failures.

        All outbox targets share their job names, so for them the error has to match too.
        """
        errors = self._backlog.key_errors.get(breaker)
        if failures.job_name not in EVENT_JOBS or not errors:
            return True
        return any(error.fingerprint == failures.fingerprint for error in errors)

    def _suspect(self, problem: Problem, jobs: Sequence[int | str], *, is_proven: bool) -> None:
        self._suspects[problem.key] = problem
        if is_proven:
            self._proven.add(problem.key)
        for job in jobs:
            self._suspected.setdefault(job, problem.key)

    def _blame_hung_jobs(self, problem: Problem) -> Problem:
        """Give a late queue a cause if hung jobs occupy half of the slots that it could use."""
        queue = self._queues.get(problem.name)
        if problem.subject != Subject.QUEUE or queue is None or not queue.is_busy:
            return problem
        hung = [run for run in self._backlog.runs if run.id in self._suspected]
        hung_in_queue = [run for run in hung if run.queue_name == queue.queue_name]
        everywhere = sum(other.running for other in self._queues.values())
        for runs, running in ((hung_in_queue, queue.running), (hung, everywhere)):
            if runs and 2 * len(runs) >= max(running, queue.slots):
                return replace(problem, cause=self._suspected[runs[0].id])
        return problem

    def _exhausted_limit_problems(self) -> Iterator[Problem]:
        for limit in self._backlog.exhausted:
            gate = LIMIT + limit.name
            blocked = [
                jobs for jobs in self._backlog.blocked if jobs.gate.partition("/")[0] == gate
            ]
            if limit.name not in self._slow_limits and stays_exhausted(limit, blocked):
                yield report.exhausted_limit_problem(limit, blocked)

    def _gate_problems(self) -> Iterator[Problem]:
        by_key: defaultdict[str, list[BlockedJobs]] = defaultdict(list)
        # Parents first, which keeps the recursion shallow in a long chain.
        for gate in sorted(self._late, key=_parent_id):
            by_key[self._trace(gate).key] += self._late[gate]
        for key, blocked in by_key.items():
            # An open breaker has a problem of its own, which counts the jobs.
            if key and key not in self._known_keys:
                blocked.sort(key=lambda jobs: -jobs.age)
                causes = (self._trace(jobs.gate).cause for jobs in blocked)
                yield replace(
                    self._gate_problem(key, blocked), cause=next(filter(None, causes), "")
                )

    def _gate_problem(self, key: str, blocked: Sequence[BlockedJobs]) -> Problem:
        gate = blocked[0].gate
        if limit := self._backlog.limits.get(gate):
            return report.limit_problem(limit, blocked, self._backlog.blockers.get(gate, []))
        if gate in self._pauses:
            return report.paused_job_problem(self._pauses[gate], blocked)
        if job := self._trace(gate).job:
            return report.behind_job_problem(key, blocked, job)
        return report.blocked_problem(key, blocked)

    def _batch_problems(self) -> Iterator[Problem]:
        for gate, batch in self._quiet.items():
            if member := self._stuck_blocker(gate):
                problem = report.stalled_batch_problem(batch, member)
                yield replace(
                    problem, key=self._key("batch", member), cause=self._find_cause(member)
                )

    def _schedule_problems(self) -> Iterator[Problem]:
        for schedule in self._backlog.skipped:
            for job in self._backlog.blockers.get(f"{JOB}{schedule.job_id}", ()):
                problem = report.skipped_schedule_problem(schedule, job)
                yield replace(problem, key=self._key("skipped", job), cause=self._find_cause(job))

    def _key(self, prefix: str, job: Blocker) -> str:
        """Return one key for all that waits for similar jobs, so that it sends one alert."""
        return problem_key(prefix, self._find_cause(job) or job.job_name)

    def _trace(self, gate: str) -> _Trace:
        if gate not in self._traces:
            # Ends the recursion if a member of a batch waits for that batch.
            self._traces[gate] = _Trace()
            self._traces[gate] = self._follow(gate)
        return self._traces[gate]

    def _follow(self, gate: str) -> _Trace:
        name = declared_name(gate)
        blockers = self._backlog.blockers.get(gate)
        if gate in self._pauses:
            return _Trace(problem_key("pause", self._pauses[gate].job_name))
        if gate.startswith(BREAKER) and problem_key("breaker", name) in self._known_keys:
            return _Trace(problem_key("breaker", name))
        if limit := self._backlog.limits.get(gate):
            cause = self._find_cause(self._stuck_blocker(gate))
            is_expected = name in self._slow_limits and not cause and not limit.is_zero
            return _Trace() if is_expected else _Trace(report.limit_key(limit), cause)
        queue = self._late[gate][0].queue_name
        if not blockers:
            # Nothing keeps the gate closed, so the maintenance process should have opened it.
            return _Trace(problem_key("blocked", queue), Kind.MAINTENANCE)
        if gate.startswith(GROUP):
            return self._follow_group(blockers[0], queue)
        return self._follow_dependency(gate, queue)

    def _follow_group(self, first: Blocker, queue: str) -> _Trace:
        cause = self._find_cause(first)
        gate = first.held_by or ""
        if not cause and gate.startswith(LIMIT) and declared_name(gate) in self._slow_limits:
            return _Trace()
        return _Trace(problem_key("group", cause or queue), cause, first)

    def _follow_dependency(self, gate: str, queue: str) -> _Trace:
        is_batch = gate.startswith(BATCH)
        job = None if is_batch and gate not in self._quiet else self._stuck_blocker(gate)
        if job is None:
            return _Trace()
        cause = self._key("batch", job) if is_batch else self._find_cause(job)
        if job.held_by and cause.startswith(_DEPENDENTS):
            # A whole chain is one problem, which names the job at its head.
            return self._trace(job.held_by)
        return _Trace(problem_key(_DEPENDENTS, cause or queue), cause, job)

    def _stuck_blocker(self, gate: str) -> Blocker | None:
        """Return a job at a gate that has a problem, or that keeps being postponed."""
        blockers = self._backlog.blockers.get(gate, ())
        if gate.startswith(BATCH):
            moving = {job.queue_name for job in blockers if job.status == JobStatus.RUNNING}
            blockers = [job for job in blockers if not self._awaits_turn(job, moving)]
        postponed = (job for job in blockers if job.has_lingered and job.status in _POSTPONED)
        return next(filter(self._find_cause, blockers), None) or next(postponed, None)

    def _awaits_turn(self, member: Blocker, moving: Collection[str]) -> bool:
        """Return whether a member waits behind running ones, which is a backlog and no stall."""
        if limit := self._backlog.limits.get(member.held_by or ""):
            return bool(moving) and not limit.is_zero
        return member.status == JobStatus.PENDING and member.queue_name in moving

    def _find_cause(self, job: Blocker | None) -> str:
        """Return the key of the problem that explains why a job doesn't finish, or ""."""
        if job is None:
            return ""
        if job.held_by:
            return self._trace(job.held_by).key if job.held_by in self._late else ""
        keys = [problem_key("job", job.job_name)]
        if job.status == JobStatus.RUNNING:
            keys = [problem_key("worker", job.locked_by), self._suspected.get(job.id, "")]
        elif job.status == JobStatus.PENDING:
            keys += [problem_key("queue", job.queue_name), Kind.NO_WORKERS]
        elif job.status == JobStatus.FAILED and job.has_lingered:
            keys.append(self._suspected.get(job.job_name, ""))
        elif job.status == JobStatus.SCHEDULED:
            return ""
        return next((key for key in keys if key in self._known_keys or key in self._suspects), "")


def _blame_lock_holder(problem: Problem, runs: Sequence[LongRun]) -> Problem:
    """Give jobs that wait for another job's lock one alert, whether or not that job is late."""
    holder = next((run.lock_holder for run in runs if run.lock_holder), None)
    if holder is None or holder.job_id is None or holder.job_name == problem.name:
        return problem
    key = problem_key(Kind.LONG_RUNNING, holder.job_name)
    return replace(problem, cause=key, alert_key=key)


def _parent_id(gate: str) -> int:
    return int(gate.partition(" ")[2]) if is_dependency(gate) else 0
