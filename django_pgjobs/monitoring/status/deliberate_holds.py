"""Leave the jobs that an operator holds back on purpose out of the health check.

An operator can hold jobs back with:

- a tenant's concurrency cap;
- an override that pauses or lowers a limit for one tenant or key;
- a pause of a queue or a job name that has an end time.

With ``HOLDS_FAIL_HEALTH=False``, a job is excused from being late if it waits for such a hold, or
only for other excused jobs. Excused jobs are left out before problems are derived, so that a real
fault is never reported as a mere symptom of a hold. For example, if tenant 7 is at its cap, then
its pending job 42 is excused, and so are the jobs that are blocked until job 42 has finished.

A cap or an override is an *endless* hold: it lasts until an operator removes it. So if it makes
other tenants' jobs late too, ``problems`` reports those, and names the hold as the reason.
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
from ...store.operations.pauses import JobPauseState
from .late_queues import Occupancy
from .lateness import Backlog, is_dependency, is_late
from .problems import Problem
from .stuck_problems import behind_hold_problem

#: Maintenance ends a pause within seconds. One that outlasts its end by this long is a fault.
_ENDS_WITHIN: Final = timedelta(minutes=1)

#: One check reports this many holds, those with the longest wait behind them.
_HOLDS_AT_MOST: Final = 10


def ends_by_itself(pause: QueueState | JobPauseState) -> bool:
    """Return whether a pause has an end time, and hasn't outlasted it by much."""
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
        self._capped_queues = {
            name: queue_occupancy
            for name, queue_occupancy in occupancy.items()
            if _is_late_only_at_caps(queue_occupancy)
        }
        paused = {
            queue.queue_name for queue in queues if queue.is_paused and ends_by_itself(queue)
        }
        self._excused_queues = paused | self._capped_queues.keys()
        rules = backlog.limits.values()
        # An override lowers the limit for one tenant or key (``is_key_capped``), or sets it to 0
        # (``is_key_paused``).
        self._lowered_gates = {rule.gate for rule in rules if rule.is_key_capped}
        self._excused_gates = {
            *self._lowered_gates,
            *(rule.gate for rule in rules if rule.is_key_paused),
            *(PAUSE + pause.job_name for pause in pauses if ends_by_itself(pause)),
        }
        # The gates of the batches in which no job has finished for a while.
        self._quiet_batches = {f"{BATCH}{batch.id}" for batch in backlog.batches}
        #: For the gate of each excused group or dependency, the endless holds that it waits for,
        #: at most one per tenant.
        self._endless_holds_by_gate: dict[str, list[_EndlessHold]] = {}
        self._excuse_dependent_gates()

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
            blocked=[jobs for jobs in blocked if not self._are_blocked_jobs_excused(jobs)],
            skipped=[
                schedule
                for schedule in skipped
                # A schedule is skipped because this earlier job of it has not finished.
                if f"{JOB}{schedule.job_id}" not in self._excused_gates
            ],
        )

    def problems(self) -> list[Problem]:
        """Return a problem for each tenant whose hold without an end makes others' jobs late."""
        holds: dict[int, _EndlessHold] = {}
        waiting: defaultdict[int, list[BlockedJobs]] = defaultdict(list)
        for jobs in filter(is_late, self._backlog.blocked):
            for hold in self._endless_holds_by_gate.get(jobs.gate, ()):
                owner = hold.job.tenant_id
                if any(tenant != owner for tenant in jobs.tenant_ids):
                    holds.setdefault(owner, hold)
                    waiting[owner].append(jobs)
        return [
            behind_hold_problem(waiting[owner], hold.job, hold.rule)
            for owner, hold in list(holds.items())[:_HOLDS_AT_MOST]
        ]

    def _excuse_dependent_gates(self) -> None:
        """Add the groups and dependencies that only wait for jobs on hold, at any depth."""
        # A gate's blockers are the jobs that keep it closed: a parent, the members of a batch,
        # or the first job of a group. Each pass excuses the gates whose blockers all are excused.
        remaining = {
            gate: jobs
            for gate, jobs in self._backlog.blockers.items()
            if gate.startswith(GROUP) or is_dependency(gate)
        }
        while newly_excused := [
            gate for gate, jobs in remaining.items() if all(map(self._is_blocker_excused, jobs))
        ]:
            self._excused_gates.update(newly_excused)
            for gate in newly_excused:
                blockers = remaining.pop(gate)
                self._endless_holds_by_gate[gate] = self._endless_holds_for_gate(gate, blockers)

    def _endless_holds_for_gate(
        self, gate: str, blockers: Sequence[Blocker]
    ) -> list[_EndlessHold]:
        """Return the endless holds that a gate's blockers wait for, the first for each tenant."""
        holds = [hold for job in blockers for hold in self._endless_holds_for_job(job)]
        if gate.startswith(BATCH) and gate not in self._quiet_batches:
            # This batch is still advancing. Under a cap it is slow but not stuck, so count only
            # pauses.
            holds = [hold for hold in holds if hold.is_pause]
        # In reverse, so that each tenant's first hold overwrites its later ones.
        first_by_tenant = {hold.job.tenant_id: hold for hold in reversed(holds)}
        return list(first_by_tenant.values())

    def _endless_holds_for_job(self, job: Blocker) -> list[_EndlessHold]:
        """Return the holds without an end that an excused job waits for, at any depth."""
        # ``held_by`` is the gate at which the job is blocked. Without one, the job is pending,
        # and only a cap can hold it back without an end.
        if job.held_by:
            rule = self._backlog.limits.get(job.held_by)
            if rule:
                return [_EndlessHold(rule, job)]
            return self._endless_holds_by_gate.get(job.held_by, [])
        occupancy = self._capped_queues.get(job.queue_name, Occupancy())
        cap = occupancy.reached_caps.get(job.tenant_id)
        return [_EndlessHold(cap, job)] if cap else []

    def _is_blocker_excused(self, job: Blocker) -> bool:
        """Return whether a blocker is itself excused, in its queue or at the gate it waits at."""
        if job.status == JobStatus.PENDING:
            return job.queue_name in self._excused_queues
        return job.held_by in self._excused_gates

    def _are_blocked_jobs_excused(self, jobs: BlockedJobs) -> bool:
        """Return whether the jobs that are blocked at one gate are excused."""
        if jobs.gate in self._excused_gates:
            return True
        # A group is also excused if its tenant is at its cap. All of that tenant's groups fall
        # behind, including the few whose first job is running and so isn't excused.
        occupancy = self._capped_queues.get(jobs.queue_name)
        if occupancy is None or not jobs.gate.startswith(GROUP):
            return False
        # ``holder_caps`` are the caps of the tenants whose jobs are running in the queue's slots.
        at_cap = {cap.tenant_id for cap in occupancy.holder_caps if cap.running >= cap.cap}
        return at_cap.issuperset(jobs.tenant_ids)

    def _wait_without_holds(self, queue: QueueState) -> timedelta | None:
        """Return the longest wait of a queue's pending jobs that are not excused, if any."""
        if queue.queue_name in self._excused_queues:
            return None
        lowered_tenants = self._tenants_at_lowered_limits(queue) & {0, *queue.tenants}
        if not lowered_tenants or not queue.workers or queue.is_paused:
            return queue.oldest_pending_age
        # Ignore the tenants that have a lowered limit. Each job that such a limit lets through is
        # already late, and is pending for a moment. Still count the jobs that passed no gate.
        waits = [
            age for tenant, age in queue.longest_waits.items() if tenant not in lowered_tenants
        ]
        if queue.oldest_ungated_age is not None:
            waits.append(queue.oldest_ungated_age)
        return max(waits, default=None)

    def _tenants_at_lowered_limits(self, queue: QueueState) -> set[int]:
        """Return the tenants with jobs in this queue that are blocked by a lowered limit."""
        return {
            tenant
            for jobs in self._backlog.blocked
            if jobs.gate in self._lowered_gates and jobs.queue_name == queue.queue_name
            for tenant in jobs.tenant_ids
        }


def _is_late_only_at_caps(occupancy: Occupancy) -> bool:
    """Return whether only tenants at their caps are late. Tenant 0 stands for the whole site."""
    # ``occupancy.cap`` is set only if no other tenant is late. ``is_held`` means that the tenant
    # is being moved between shards, which is no excuse.
    cap = occupancy.cap
    return cap is not None and cap.tenant_id != 0 and not cap.is_held
