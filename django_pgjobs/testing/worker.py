"""A single-threaded worker that a test drives step by step.

It is the production worker with two changes: the claimer and finisher use the caller's connection,
and so the test's transaction, and handlers run in the caller's thread.

A *database worker* is the part of a worker that serves one database. Its *claimer* claims jobs,
and its *finisher* records their outcomes. In production each has a thread with a loop. Here,
``take_step`` runs one round of that loop.

To *relay* is to do the heartbeat's work from inside a handler: store its progress, and check
whether it has been cancelled.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context
from dataclasses import replace
from datetime import timedelta
from functools import cached_property, partial
from itertools import count
from random import Random
from typing import Any, Final, cast

from asgiref.sync import async_to_sync
from django.db import transaction
from django.db.models import F, Min
from psycopg.pq import TransactionStatus

from .. import signals
from ..conf import PgJobsSettings
from ..definitions.pools import ASYNC, THREADS
from ..definitions.process_hooks import call_hooks
from ..definitions.registry import Registry
from ..definitions.retries import longest_backoff
from ..handler.steps.enclosing import bind_to_step
from ..handler.timeouts import uninterruptible
from ..maintenance.children import sweep_children
from ..maintenance.reaper import Reaper
from ..maintenance.stager import Expirer
from ..maintenance.unblocking.breakers import BreakerKeeper
from ..maintenance.unblocking.pauses import PauseKeeper
from ..maintenance.unblocking.steps import Resumer, WaitSweeper
from ..models import ActiveJob
from ..states import JobStatus, Outcome
from ..store.claim.by_name import NextJob, Pick, claim_jobs_by_name, list_next_jobs
from ..store.claim.claiming import list_queues, mark_capped_jobs, stage_jobs
from ..store.connections.sessions import Session
from ..store.finish.finishing import AttemptOutcome, UnsuccessfulEnding
from ..store.gates.breakers import list_holders
from ..store.maintenance.upkeep import end_pauses, read_clock, reap_leases
from ..utils.script_prefix import apply_script_prefix
from ..worker.attempts import Attempt, Submission
from ..worker.claim.picker import Picked
from ..worker.claim.queue_order import QueueOrder
from ..worker.database_worker import DatabaseWorker
from ..worker.finish.output import OutputWriter
from ..worker.options import WorkerOptions
from ..worker.pools.factory import new_async_execution, new_execution
from ..worker.pools.pool import PoolGroup
from ..worker.run.connections.cleanup import clean_connections
from ..worker.run.connections.redis_pools import RedisPools
from ..worker.run.execution import AsyncExecution, Execution
from ..worker.run.log_capture import LogCapture
from ..worker.run.stopping.deadlines import DeadlineWatch
from ..worker.worker import Worker
from .clock import recount_quotas
from .connections import worker_connections
from .session import CallersSession
from .workflow_clock import on_own_clock

#: A row limit that is higher than any test needs.
_ALL: Final = 1_000_000

_BEFORE_ALL_TENANTS: Final = -(2**63)

#: A handler may report progress in an inner loop. So after this many calls, only every
#: ``_RELAY_EVERY``th call costs a query.
_RELAYS_IN_A_ROW: Final = 1_000
_RELAY_EVERY: Final = 100

#: The resolution of a timestamp.
_INSTANT: Final = timedelta(microseconds=1)


class _StepExecutor(ThreadPoolExecutor):
    """Gives a call's output to the workflow step that submitted it, as in a worker."""

    def submit(self, function: Any, /, *args: Any, **kwargs: Any) -> Any:
        return super().submit(bind_to_step(partial(function, *args, **kwargs)))


async def _run_in_loop(execution: AsyncExecution, attempt: Attempt) -> None:
    # With other tasks, this is the loop of an async test, which keeps its own executor.
    if len(asyncio.all_tasks()) == 1:
        asyncio.get_running_loop().set_default_executor(_StepExecutor())
    await execution.run(attempt)


class _InlineWriter(OutputWriter):
    """Stores output in the handler's thread, because there is no other."""

    def flush(self) -> bool:
        """Store the queued text."""
        self.save()
        return True


class _InlineDatabaseWorker(DatabaseWorker):
    """A database worker whose parts all use the caller's connection."""

    @cached_property
    def session(self) -> CallersSession:
        """The caller's connection."""
        return CallersSession(self._settings.database)

    def _new_order(self, registry: Registry) -> QueueOrder:
        return _QueuesWithJobs()

    def _new_sink(self) -> OutputWriter:
        self.finisher.output = _InlineWriter(self.session, self._worker.id, wake=lambda: None)
        return self.finisher.output

    def _new_claim_session(self) -> Session:
        return self.session

    def _new_session(
        self, purpose: str, longest_response: timedelta | None = None, *, listens: bool = False
    ) -> Session:
        return self.session


class InlineWorker(Worker):
    """Claims, runs and finishes one job at a time in the calling thread, on one database."""

    _database_worker_class = _InlineDatabaseWorker
    _pools: _CollectingPools

    def __init__(self, settings: PgJobsSettings, registry: Registry) -> None:
        # Whether the latest claim has found no job.
        self._is_empty = False
        # Whether an attempt has failed or snoozed since the expirer last ran.
        self._may_have_late_retry = False
        options = WorkerOptions(
            queues={},
            is_strict=True,
            concurrency=1,
            async_concurrency=1,
            settings=replace(settings, claim_batch_size=1),
            until_empty=True,
            shards=[settings.database],
        )
        # A fixed seed, so that tenants are served in the same order in every run.
        super().__init__(options, registry, random=Random(0))  # noqa: S311
        call_hooks()
        self._database_worker = cast(_InlineDatabaseWorker, self._database_workers[0])
        self._session = self._database_worker.session
        self._registry = registry
        self._async_redis_pools = RedisPools()
        self._log_capture = LogCapture.start(settings, registry)

    def maintain(self) -> None:
        """Do the maintenance work that makes jobs runnable.

        This also freezes the claimer's clock, so a job that becomes due later, such as a retry,
        doesn't run in the same call of ``run_jobs``.
        """
        connection = self._session.connection
        # Store the declared failure hooks first, so that jobs that die below run theirs.
        self._database_worker.admission.prepare(connection)
        now = read_clock(connection).now
        # On a frozen clock, a retry without a delay is due at this very instant.
        self._database_worker.claimer.now = now - _INSTANT
        lost = reap_leases(
            connection,
            limit=_ALL,
            # No backoff, so that a job whose lease expired always runs again immediately.
            backoff_base=timedelta(0),
            backoff_cap=timedelta(0),
            has_shards=bool(self._settings.shards),
            now=now,
        )
        for attempt in lost:
            signals.attempt_lost.send_robust(Reaper, attempt=attempt)
        Expirer(now=now).run_once(connection, batch_size=_ALL)
        sweep_children(connection, limit=_ALL)
        end_pauses(connection)
        stage_jobs(connection, limit=_ALL, now=now)

    def count_unfinished(self) -> int:
        """Return the number of unfinished jobs."""
        return self._session.count_unfinished()

    def claim(
        self, job_names: Sequence[str] | None = None, queue: str | None = None
    ) -> Attempt | None:
        """Claim the next attempt, with one of these names and in this queue if they are given.

        Return None if no such job can run now.
        """
        connection = self._session.connection
        while True:
            queues = list_queues(connection, limit=_ALL)
            self._database_worker.order.add(name for name in queues if queue in {None, name})
            self._is_empty = not self._database_worker.order.names
            if job_names is not None:
                with connection.transaction():
                    self._is_empty = not self._claim_by_name(job_names)
            elif not self._is_empty:
                # Where the claimer would open its own transaction, it joins this one. It submits
                # its attempts to self._pools, or calls _stop_if_all_shards_empty() if it finds
                # none.
                with connection.transaction():
                    self._database_worker.claimer.take_step()
            if self._pools.attempts:
                return self._pools.attempts.pop()
            if self._is_empty and not (self._expire_late_retries() or self._unblock_held()):
                recount_quotas()
                return None

    def _claim_by_name(self, job_names: Sequence[str]) -> bool:
        """Claim the most urgent job with one of these names. Return whether there was one."""
        connection = self._session.connection
        after_tenants = dict.fromkeys(self._database_worker.order.names, _BEFORE_ALL_TENANTS)
        listed = list_next_jobs(connection, after_tenants, walked=_ALL, default_weight=1)
        selected = [first for first in listed if first.job_name in job_names]
        for first in sorted(selected, key=self._rank):
            jobs = claim_jobs_by_name(
                connection,
                queue=first.queue,
                picks=[Pick(first.tenant_id, [first.job_name], jobs=1)],
                worker_id=self.worker_id,
                lease=self._settings.lease_duration,
            )
            if jobs:
                jobs = mark_capped_jobs(jobs, set() if first.room is None else {first.tenant_id})
                picked = Picked(jobs, is_by_name=True)
                self._database_worker.claimer._admit_and_start(picked, 0)  # noqa: SLF001
                return True
        return False

    def _rank(self, first: NextJob) -> tuple[int, int]:
        """Order by urgency, and then by id: a claim order counts only whole milliseconds."""
        rows = ActiveJob.objects.using(self._settings.database).filter(
            status=JobStatus.PENDING,
            queue_name=first.queue,
            tenant_id=first.tenant_id,
            job_name=first.job_name,
            claim_order=first.claim_order,
        )
        return first.claim_order, rows.aggregate(first=Min("id", default=0))["first"]

    def install_relay(self, attempt: Attempt) -> None:
        """Do the heartbeat's work whenever the handler reports progress or asks whether to stop.

        A thread couldn't see the test's transaction, and would make tests depend on time.
        """
        for member in attempt.chunk_members:
            member.context._relay = partial(self._relay, member, count())  # noqa: SLF001

    @uninterruptible
    def _relay(self, attempt: Attempt, calls: Iterator[int]) -> None:
        """Store progress and check for a cancellation, as far as the connection allows now."""
        call = next(calls)
        is_due = call < _RELAYS_IN_A_ROW or call % _RELAY_EVERY == 0
        # The handler's transaction may have failed, or its query may be running in a thread.
        status = self._session.connection.info.transaction_status
        is_usable = status in {TransactionStatus.IDLE, TransactionStatus.INTRANS}
        if is_due and is_usable and not attempt.has_ended:
            can_read, can_update = self._session.read_access()
            if can_update:
                self._database_worker.heartbeat.report()
            if can_read:
                self._database_worker.heartbeat.check_now([attempt])

    def execute(self, attempt: Attempt) -> Sequence[Submission]:
        """Run an attempt's handler, and return the outcome of each job in its chunk.

        As in a worker, the handler gets fresh context variables, without the test's language and
        time zone.
        """
        ended: list[Submission] = []
        for member in attempt.chunk_members:
            # Collect the attempt and its outcome, instead of submitting them to the finisher.
            member.record = lambda *pair: ended.append(pair)
        with on_own_clock(attempt), self._session.lend(), worker_connections():
            Context().run(self._execute, attempt)
            clean_connections()
        return ended

    def finish(self, ended: Sequence[Submission]) -> None:
        """Record outcomes."""
        for attempt, outcome in ended:
            self._may_have_late_retry |= isinstance(outcome, UnsuccessfulEnding)
            self._database_worker.finisher.submit(
                attempt, self._with_longest_backoff(attempt, outcome)
            )
        self._database_worker.finisher.take_step()
        # Flush the counts now, so that breakers and retry budgets react deterministically.
        self._database_worker.outcome_counter.exchange(self._session.connection)

    def execute_uncommitted(self, attempt: Attempt) -> Sequence[Submission]:
        """Like ``execute``, but roll back an atomic job's transaction, as a crash would."""
        definition = self._registry.find(attempt.job.job_name)
        alias = self._settings.database
        if definition is None or not definition.atomic:
            return self.execute(attempt)
        with transaction.atomic(using=alias):
            ended = self.execute(attempt)
            transaction.set_rollback(True, using=alias)
        return ended

    def abandon(self, attempt: Attempt) -> None:
        """Drop an attempt and its chunk as a crashed worker would, and expire their leases."""
        self._database_worker.finisher.output.save()
        self._database_worker.in_flight.remove(attempt.chunk_members)
        ids = [member.job.id for member in attempt.chunk_members]
        rows = ActiveJob.objects.using(self._settings.database).filter(pk__in=ids)
        rows.update(lease_expires=F("locked_at") - _INSTANT)

    def resume(self, attempt: Attempt) -> None:
        """Let a job that was just suspended continue in the same call of ``run_jobs``."""
        now = self._database_worker.claimer.now
        rows = ActiveJob.objects.using(self._settings.database)
        rows.filter(pk=attempt.job.id, status=JobStatus.RETRYABLE).update(scheduled_at=now)
        stage_jobs(self._session.connection, limit=_ALL, now=now)

    def close(self) -> None:
        """Stop the timeout thread, if it was started, and stop capturing logs."""
        self._watch.stop()
        self._log_capture.stop()

    def _with_longest_backoff(self, attempt: Attempt, ending: AttemptOutcome) -> AttemptOutcome:
        """Replace a failure's random backoff with its maximum, to keep tests deterministic."""
        if not isinstance(ending, UnsuccessfulEnding) or ending.delay is not None:
            return ending
        if ending.outcome not in {Outcome.FAILED, Outcome.TIMEOUT}:
            return ending
        settings = self._settings
        base = settings.backoff_base if ending.backoff_base is None else ending.backoff_base
        cap = settings.backoff_cap if ending.backoff_cap is None else ending.backoff_cap
        delay = longest_backoff(base, cap, attempt.context.attempt)
        return replace(ending, delay=delay, is_delay_fixed=True)

    def _expire_late_retries(self) -> bool:
        """Cancel the jobs that have failed after their expiry. Return whether there were any."""
        if not self._may_have_late_retry:
            return False
        self._may_have_late_retry = False
        expirer = Expirer(now=self._database_worker.claimer.now)
        return bool(expirer.run_once(self._session.connection, batch_size=_ALL).touched)

    def _unblock_held(self) -> bool:
        """Unblock jobs as the maintenance process would. Return whether any were unblocked."""
        connection = self._session.connection
        blocked_before = self._session.count_blocked()
        if self._database_worker.unblocker.unblock_all(connection):
            return True
        # Unblocking also cancels jobs, which may enqueue their hooks or open other gates.
        if self._session.count_blocked() < blocked_before:
            return True
        # Resume the jobs that have a new message, or that wait for a job or batch that has
        # finished. A maintenance task's report has ``notes`` or ``touched`` jobs if it did
        # anything.
        resumers = (Resumer(listen=False), WaitSweeper(listen=False))
        reports = [resumer.run_once(connection, batch_size=_ALL) for resumer in resumers]
        if any(report.notes for report in reports):
            return True
        # Unblock the jobs whose name is no longer paused.
        ended = PauseKeeper(listen=False).run_once(connection, batch_size=_ALL)
        if ended.touched or ended.notes:
            return True
        # Last, if any circuit breaker blocks jobs, let those through that may run again.
        if not list_holders(connection):
            return False
        report = BreakerKeeper(listen=False).run_once(connection, batch_size=_ALL)
        return "released" in (report.notes or {})

    @cached_property
    def _watch(self) -> DeadlineWatch:
        return DeadlineWatch()

    @cached_property
    def _execution(self) -> Execution:
        dependencies = self._pool_dependencies(self._registry)
        # If the test's own thread hangs, there is no other thread to replace it.
        return new_execution(
            self._capacity.loads[THREADS],
            dependencies,
            self._watch,
            on_overdue=lambda attempt: None,
        )

    @cached_property
    def _async_execution(self) -> AsyncExecution:
        dependencies = self._pool_dependencies(self._registry)
        return new_async_execution(self._capacity.loads[ASYNC], dependencies)

    def _execute(self, attempt: Attempt) -> None:
        """Run an attempt in this thread, or in an event loop if its handler is async."""
        apply_script_prefix()
        if attempt.pool == ASYNC:
            self._async_redis_pools.activate()
            async_to_sync(_run_in_loop)(self._async_execution, attempt)
        else:
            self._execution.run(attempt)

    def _stop_if_all_shards_empty(self, database_worker: DatabaseWorker) -> None:
        """Called by the claimer when it finds no job. Tell ``claim``, instead of stopping."""
        self._is_empty = True

    def _new_pools(self, registry: Registry) -> PoolGroup:
        return _CollectingPools()


class _QueuesWithJobs(QueueOrder):
    """The queues that currently have jobs, in alphabetical order so that runs are repeatable."""

    def __init__(self) -> None:
        super().__init__({})
        self._queues: list[str] = []

    @property
    def names(self) -> list[str]:
        """The queues."""
        return self._queues

    @property
    def has_many_queues(self) -> bool:
        """False, because the queues have just been listed."""
        return False

    def candidates(self, *, knows_ready_queues: bool = False) -> list[str]:
        """Return the queues in the order in which to try them."""
        return self._queues

    def add(self, queues: Iterable[str]) -> None:
        """Serve only these queues."""
        self._queues = sorted(queues)
        super().add(self._queues)


class _CollectingPools(PoolGroup):
    """Stands in for the pools: collects claimed attempts for the caller to run."""

    def __init__(self) -> None:
        super().__init__({}, DeadlineWatch())
        self.attempts: list[Attempt] = []

    def submit(self, attempts: Sequence[Attempt]) -> None:
        """Collect attempts without running them."""
        self.attempts.extend(attempts)

    def interrupt(self, attempt: Attempt) -> None:
        """Do nothing: this only happens while the handler is asking whether to stop."""
