"""Groups, concurrency limits and rate limits, which share their locks.

A ``GateRequest`` is one job's request to pass one gate. ``job.gates`` lists the gates at which the
worker unblocks other jobs after this one has ended or was blocked. ``job.payments`` records the
permits that it has taken from rate limits, so that they can be *refunded* if it doesn't start.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from time import monotonic
from typing import Final

from psycopg import errors

from ...definitions.definition import JobDefinition
from ...definitions.gates.key_arguments import gate_arguments
from ...schema.gate_names import GROUP, SUPERSEDED, schedule_gate
from ...schema.job_meta import EXCLUSIVE, read_meta_entry
from ...store.claim.claiming import ClaimedJob
from ...store.execute import JobId
from ...store.gates.admission import (
    GATE_LOCK_TIMEOUT,
    GateRequest,
    Refusal,
    admit_by_groups,
    admit_by_limits,
    exhaust_limits,
    refund_uses,
    reserve_limits,
    skip_tenants,
)
from ...store.job_rows import RateLimitPayment
from .interface import Connection, FinishContext, PendingClaim, PendingEnding

logger = logging.getLogger("django_pgjobs.worker")

#: After a lock timeout at a gate, later locks get this shorter timeout.
_SHORT_LOCK_TIMEOUT: Final = "100ms"

#: Seconds for which the shorter timeout applies.
_SHORT_TIMEOUT_FOR: Final = 60.0


def check_groups_and_limits(claim: PendingClaim) -> None:
    """Refuse the jobs that aren't next in their group, or that get no permit from a limit."""
    # Check groups even behind an open breaker: only a group's next job can be the probe.
    groups = [
        GateRequest(job.id, job.fence_token, f"{GROUP}{job.tenant_id}/{job.group_key}")
        for job in claim.jobs
        if job.group_key is not None and job.refused_by != SUPERSEDED
    ]
    # Collect the limits of refused jobs too. Such a job may have been unblocked to use a free
    # permit, which must then go to the next job in line.
    definitions = claim.declared.limited
    # Only those definitions have limits, but a job's meta may also forbid overlapping runs.
    limited = [job for job in claim.jobs if job.meta or job.job_name in definitions]
    limits = [
        request
        for job in limited
        for request in _build_limit_requests(job, definitions.get(job.job_name))
    ]
    if not groups and not limits:
        return
    if outdated := _find_outdated_handoffs(claim.jobs, groups + limits):
        claim.drop(outdated)
        check_groups_and_limits(claim)
        return
    _note_gates(claim.jobs, groups + limits)
    handed = {(job.id, gate) for job in claim.jobs for gate, _ in job.handed}
    if unasked := [request for request in groups if (request.id, request.gate) not in handed]:
        claim.refusals |= claim.gate_locks.ask(admit_by_groups, claim, unasked)
    # Limits come after groups, so that no job holds a permit while it waits for its group.
    unasked = [request for request in limits if (request.id, request.gate) not in handed]
    if unrefused := [request for request in unasked if request.id not in claim.refusals]:
        limit_refusals = claim.gate_locks.ask(admit_by_limits, claim, unrefused)
        _note_payments(limited, unrefused)
        _handle_missing_limits(claim, limit_refusals)
        _reserve_permits(claim.connection, unrefused, limit_refusals)
        claim.refusals |= limit_refusals
    _pass_turn_to_next_tenant(claim, limits)


def close_exhausted(
    finish_context: FinishContext, connection: Connection, endings: list[PendingEnding]
) -> None:
    """Close the limits for which a handler has raised ``LimitExhausted``."""
    if exhausted := [pending.ending for pending in endings if pending.ending.exhausted_gate]:
        exhaust_limits(connection, exhausted, worker_id=finish_context.worker_id)


def refund_unstarted(connection: Connection, endings: list[PendingEnding]) -> None:
    """Refund the jobs that the worker requeues before their handlers were called."""
    refund(connection, (pending.job for pending in endings if pending.ending.has_started is False))


def refund(connection: Connection, jobs: Iterable[ClaimedJob]) -> None:
    """Return the permits that these jobs took from rate limits. If that fails, they stay used."""
    payments: list[RateLimitPayment] = []
    for job in jobs:
        payments += job.payments
        # Clear them first, so that a retry after a lost response can't refund them twice.
        job.payments = ()
    if not payments:
        return
    try:
        refund_uses(connection, payments)
    except errors.LockNotAvailable:
        logger.warning("Unstarted jobs were not refunded: another session has locked their limit.")


class GateLocks:
    """Runs the statements that lock gates in order to admit jobs.

    After a lock timeout, it uses a shorter one for a while, so that claims don't keep stalling.
    """

    def __init__(self) -> None:
        self._short_timeout_until = 0.0

    def ask(
        self,
        admit: Callable[..., list[Refusal]],
        claim: PendingClaim,
        requests: Sequence[GateRequest],
    ) -> dict[JobId, Refusal]:
        """Call ``admit`` and return its refusals. After a lock timeout, refuse all requests."""
        uses_full_timeout = monotonic() >= self._short_timeout_until
        timeout = GATE_LOCK_TIMEOUT if uses_full_timeout else _SHORT_LOCK_TIMEOUT
        try:
            refused = admit(claim.connection, requests, timeout=timeout)
            return {refusal.id: refusal for refusal in refused}
        except errors.LockNotAvailable:
            self._short_timeout_until = monotonic() + _SHORT_TIMEOUT_FOR
        if uses_full_timeout:
            logger.warning(
                "Jobs with limits or groups are waiting for a lock held by another session. Check "
                "pg_locks for advisory locks with classid 1785160052, and for locked tables."
            )
        refusals = {request.id: Refusal(request.id, request.gate) for request in requests}
        # Clear these jobs' gates, which leaves unblocking to the maintenance process. If this
        # worker tried right away, it would hit the same lock.
        _note_gates([job for job in claim.jobs if job.id in refusals], [])
        return refusals


def _build_limit_requests(job: ClaimedJob, definition: JobDefinition | None) -> list[GateRequest]:
    """Return a request for each of a job's limits, and for a schedule that forbids overlaps."""
    attempt = (job.id, job.fence_token)
    requests = []
    if definition is not None:
        arguments = gate_arguments(definition, job)
        requests = [
            GateRequest(
                *attempt, limit.gate_of(job.tenant_id, arguments), limit.cost_of(arguments)
            )
            for limit in definition.limits
        ]
    if (schedule_id := read_meta_entry(job.meta, EXCLUSIVE)) is not None:
        requests.append(GateRequest(*attempt, schedule_gate(job.tenant_id, schedule_id)))
    return requests


def _find_outdated_handoffs(
    jobs: Sequence[ClaimedJob], requests: Sequence[GateRequest]
) -> set[JobId]:
    """Return the jobs whose handoff has taken other permits than today's code asks for."""
    handed = {(job.id, gate, cost) for job in jobs for gate, cost in job.handed}
    if handed:
        handed -= {(request.id, request.gate, request.cost) for request in requests}
    return {job_id for job_id, _, _ in handed}


def _note_gates(jobs: Sequence[ClaimedJob], requests: Sequence[GateRequest]) -> None:
    """Set each job's ``gates`` to those of its requests."""
    gates: dict[int, list[str]] = {}
    for request in requests:
        gates.setdefault(request.id, []).append(request.gate)
    for job in jobs:
        job.gates = gates.get(job.id, [])


def _note_payments(jobs: Sequence[ClaimedJob], requests: Sequence[GateRequest]) -> None:
    """Copy to the jobs what ``admit_by_limits`` has charged their requests."""
    by_id = {job.id: job for job in jobs}
    for request in requests:
        if request.payment:
            job = by_id[request.id]
            job.payments = (*job.payments, request.payment)


def _handle_missing_limits(claim: PendingClaim, refusals: Mapping[JobId, Refusal]) -> None:
    """Redeclare limits that have no row, and leave their jobs to the maintenance process.

    That process unblocks them a second later. This worker would unblock them right away, only for
    them to be refused again.
    """
    missing = {refusal.id: refusal.gate for refusal in refusals.values() if not refusal.has_row}
    if not missing:
        return
    for job in claim.jobs:
        job.gates = [gate for gate in job.gates if gate != missing.get(job.id)]
    claim.declared.note_missing_limit()


def _pass_turn_to_next_tenant(claim: PendingClaim, limits: Sequence[GateRequest]) -> None:
    """Give a limit's turn to the next tenant if other gates refused all of its claimed jobs.

    Otherwise the limit's free permits would stay unused.
    """
    # Find the limits that have neither admitted nor refused one of these jobs.
    decided = {refusal.gate for refusal in claim.refusals.values()}
    decided.update(request.gate for request in limits if request.id not in claim.refusals)
    if unused := [(request.id, request.gate) for request in limits if request.gate not in decided]:
        skip_tenants(claim.connection, unused)


def _reserve_permits(
    connection: Connection, limits: Sequence[GateRequest], refusals: Mapping[JobId, Refusal]
) -> None:
    """Reserve permits for blocked jobs that have several limits, so that they do not starve."""
    # A refusal without a cost came from a lock timeout, not from a limit.
    refused = [
        request
        for request in limits
        if request.id in refusals and refusals[request.id].cost is not None
    ]
    counts = Counter(request.id for request in refused)
    if requests := [request for request in refused if counts[request.id] > 1]:
        reserve_limits(connection, requests, refusals)
