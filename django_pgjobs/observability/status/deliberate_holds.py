"""Leave the jobs that an operator holds back on purpose out of the health check.

A *deliberate hold* is one of these:

- a tenant's concurrency cap;
- an override that pauses or lowers a limit for one tenant or key;
- a pause of a queue or a job name that has an end time.

The first two are *endless*: they last until an operator removes them. A job is *held* if it waits
for a hold, or only for jobs that are held. The *blockers* of a gate are the jobs that keep it
closed, such as a parent, or the first job of a group.

With ``HOLDS_FAIL_HEALTH=False``, held jobs aren't late. They are left out before problems are
derived, so that a real fault is never reported as a mere symptom of a hold. An endless hold
excuses only its own tenant: other tenants' jobs that wait for it get their own problem.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import Final

from ...schema.gate_names import BATCH, GROUP, JOB, PAUSE
from ...states import JobStatus
from ...store.monitoring.jobs import TenantCap
from ...store.monitoring.queues import QueueState
from ...store.monitoring.stuck import BlockedJobs, Blocker, LimitRule
from ...store.pauses import JobPauseState
from .late_queues import Occupancy
from .lateness import Backlog, is_dependency, is_late
from .problems import Problem
from .stuck_problems import behind_hold_problem

#: Maintenance ends a pause within seconds. One that outlasts its end by this long is a fault.
_ENDS_WITHIN: Final = timedelta(minutes=1)

#: One check reports this many holds, those with the longest wait behind them.
_HOLDS_AT_MOST: Final = 10


def is_timed(pause: QueueState | JobPauseState) -> bool:
    """Return whether a pause will end by itself."""
    return pause.resumes_in is not None and pause.resumes_in > -_ENDS_WITHIN


@dataclass(frozen=True, slots=True)
class _EndlessHold:
    """A cap or an override, and a job that it holds back."""

    rule: TenantCap | LimitRule
    job: Blocker

    @property
    def is_pause(self) -> bool:
        return self.rule.cap == 0 if isinstance(self.rule, TenantCap) else self.rule.is_zero


class DeliberateHolds:
    """Removes the jobs that only wait for a deliberate hold from what a health check has read."""

    def __init__(
        self,
        queues: Sequence[QueueState],
        backlog: Backlog,
        pauses: Sequence[JobPauseState],
        occupancy: Mapping[str, Occupancy],
    ) -> None:
        self._queues = queues
        self._backlog = backlog
        # The queues that are late only because of tenant caps, with what was found about them.
        self._capped = {
            name: queue_occupancy
            for name, queue_occupancy in occupancy.items()
            if _is_capped(queue_occupancy)
        }
        paused = {queue.queue_name for queue in queues if queue.is_paused and is_timed(queue)}
        self._held_queues = paused | self._capped.keys()
        rules = backlog.limits.values()
        self._capped_gates = {rule.gate for rule in rules if rule.is_key_capped}
        self._held_gates = {
            *self._capped_gates,
            *(rule.gate for rule in rules if rule.is_key_paused),
            *(PAUSE + pause.job_name for pause in pauses if is_timed(pause)),
        }
        # The gates of the batches in which no job has finished for a while.
        self._quiet_batches = {f"{BATCH}{batch.id}" for batch in backlog.batches}
        #: For the gate of each held group or dependency, the endless holds that it waits for, at
        #: most one per tenant.
        self._endless: dict[str, list[_EndlessHold]] = {}
        self._add_gates_behind()

    def queues(self) -> list[QueueState]:
        """Return the queues, without the wait of the pending jobs that are on hold."""
        return [
            replace(queue, oldest_pending_age=self._wait_without_holds(queue))
            for queue in self._queues
        ]

    def backlog(self) -> Backlog:
        """Return the backlog, without the jobs and schedules that are on hold."""
        blocked = self._backlog.blocked
        skipped = self._backlog.skipped
        return replace(
            self._backlog,
            blocked=[jobs for jobs in blocked if not self._are_held(jobs)],
            skipped=[
                schedule
                for schedule in skipped
                if f"{JOB}{schedule.job_id}" not in self._held_gates
            ],
        )

    def problems(self) -> list[Problem]:
        """Return a problem for each tenant whose hold without an end makes others' jobs late."""
        holds: dict[int, _EndlessHold] = {}
        waiting: defaultdict[int, list[BlockedJobs]] = defaultdict(list)
        for jobs in filter(is_late, self._backlog.blocked):
            for hold in self._endless.get(jobs.gate, ()):
                owner = hold.job.tenant_id
                if any(tenant != owner for tenant in jobs.tenant_ids):
                    holds.setdefault(owner, hold)
                    waiting[owner].append(jobs)
        return [
            behind_hold_problem(waiting[owner], hold.job, hold.rule)
            for owner, hold in list(holds.items())[:_HOLDS_AT_MOST]
        ]

    def _add_gates_behind(self) -> None:
        """Add the groups and dependencies that only wait for jobs on hold, at any depth."""
        remaining = {
            gate: jobs
            for gate, jobs in self._backlog.blockers.items()
            if gate.startswith(GROUP) or is_dependency(gate)
        }
        while held_gates := [
            gate for gate, jobs in remaining.items() if all(map(self._is_held, jobs))
        ]:
            self._held_gates.update(held_gates)
            for gate in held_gates:
                self._endless[gate] = self._holds_behind(gate, remaining.pop(gate))

    def _holds_behind(self, gate: str, blockers: Sequence[Blocker]) -> list[_EndlessHold]:
        """Return the endless holds that a gate's blockers wait for, the first for each tenant."""
        holds = [hold for job in blockers for hold in self._endless_holds(job)]
        if gate.startswith(BATCH) and gate not in self._quiet_batches:
            # This batch is still advancing. Under a cap it is slow but not stuck, so count only
            # pauses.
            holds = [hold for hold in holds if hold.is_pause]
        return list({hold.job.tenant_id: hold for hold in reversed(holds)}.values())

    def _endless_holds(self, job: Blocker) -> list[_EndlessHold]:
        """Return the holds without an end that a held job waits for, at any depth."""
        if job.held_by:
            rule = self._backlog.limits.get(job.held_by)
            return [_EndlessHold(rule, job)] if rule else self._endless.get(job.held_by, [])
        cap = self._capped.get(job.queue_name, Occupancy()).reached_caps.get(job.tenant_id)
        return [_EndlessHold(cap, job)] if cap else []

    def _is_held(self, job: Blocker) -> bool:
        """Return whether a blocker is itself held, in its queue or at a gate."""
        if job.status == JobStatus.PENDING:
            return job.queue_name in self._held_queues
        return job.held_by in self._held_gates

    def _are_held(self, jobs: BlockedJobs) -> bool:
        """Return whether the jobs that are blocked at one gate are held."""
        if jobs.gate in self._held_gates:
            return True
        # A group also counts as held if its tenant is at its cap. All of that tenant's groups fall
        # behind, including the few whose first job is running and so isn't held.
        occupancy = self._capped.get(jobs.queue_name)
        if occupancy is None or not jobs.gate.startswith(GROUP):
            return False
        at_cap = {cap.tenant_id for cap in occupancy.holder_caps if cap.running >= cap.cap}
        return at_cap.issuperset(jobs.tenant_ids)

    def _wait_without_holds(self, queue: QueueState) -> timedelta | None:
        """Return the longest wait of a queue's pending jobs that are not held, if any."""
        if queue.queue_name in self._held_queues:
            return None
        capped = self._tenants_at_capped_keys(queue) & {0, *queue.tenants}
        if not capped or not queue.workers or queue.is_paused:
            return queue.oldest_pending_age
        # Ignore the tenants that have a lowered limit. Each job that such a limit lets through is
        # already late, and is pending for a moment. Still count the jobs that passed no gate.
        waits = [age for tenant, age in queue.longest_waits.items() if tenant not in capped]
        if queue.oldest_ungated_age is not None:
            waits.append(queue.oldest_ungated_age)
        return max(waits, default=None)

    def _tenants_at_capped_keys(self, queue: QueueState) -> set[int]:
        """Return the tenants with jobs in this queue that are blocked by a lowered limit."""
        return {
            tenant
            for jobs in self._backlog.blocked
            if jobs.gate in self._capped_gates and jobs.queue_name == queue.queue_name
            for tenant in jobs.tenant_ids
        }


def _is_capped(occupancy: Occupancy) -> bool:
    """Return whether only tenants at their caps are late. Tenant 0 stands for the whole site."""
    cap = occupancy.cap
    return cap is not None and cap.tenant_id != 0 and not cap.is_held
