"""The database worker: the threads that connect a worker to one database.

It has a claimer, a finisher and a heartbeat, each with its own connection, and a listener, which
uses the heartbeat's if it can. A worker has one database worker per shard. All of them fill the
same pools, and none waits for another's server.
"""

from __future__ import annotations

import secrets
import threading
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import timedelta
from functools import partial
from random import Random
from time import monotonic
from typing import Final

from ..conf import PgJobsSettings
from ..definitions.pools import THREADS
from ..definitions.registry import Registry
from ..handler.output import OutputSink
from ..store.claim.claiming import ClaimedJob
from ..store.connections.sessions import EnvironmentSession, Session, SessionOptions
from ..store.execute import WorkerId
from ..store.finish.finishing import AttemptOutcome
from .attempts import Attempt, AttemptsInFlight, build_context
from .capacity import SPARE, Capacity, ShardRoundRobin, find_slow_surplus
from .claim.admission import Admission
from .claim.chores import OrphanedClaims
from .claim.chunks import Chunks
from .claim.claimer import Claimer
from .claim.context import ClaimContext
from .claim.poller import Poller
from .claim.queue_order import QueueOrder
from .claim.refused_jobs import RefusedJobStager
from .claim.served_queues import choose_queues, find_excluded_queues
from .declarations import Declarations
from .finish.finisher import Finisher
from .finish.handoffs import Handoffs
from .finish.heartbeat import Heartbeat
from .finish.measurements import Measurements
from .finish.outcome_counter import OutcomeCounter
from .listener import Listener
from .options import WorkerOptions
from .pools.pool import Routing
from .run.outcomes.end_attempt import end_from_outside
from .run.stacks import Snapshot
from .unblocker import Unblocker

#: The heartbeat waits a third of the lease for a response, but at least this long.
_HEARTBEAT_TIMEOUT: Final = timedelta(seconds=5)


@dataclass(frozen=True, slots=True, kw_only=True)
class SharedParts:
    """The parts of a worker that all of its database workers share.

    Attributes:
        concurrency: The total number of slots in the worker's pools.
        submit: Hands attempts to the pools.
        interrupt: Stops the handler of a lost or cancelled attempt.
        inspect: Returns the stack and log of an attempt's handler.
        on_drain: Receives whether an operator has drained the worker.
        on_empty: Called when a database has no job left that could run now.
        on_isolation: Called while a database has been unreachable for too long.
        is_told_to_stop: Returns whether the worker is stopping on request, as in a deploy.
        in_flight: The attempts of each database worker.
    """

    id: WorkerId
    options: WorkerOptions
    concurrency: int
    routing: Routing
    capacity: Capacity
    round_robin: ShardRoundRobin
    stopping: threading.Event
    random: Random
    submit: Callable[[list[Attempt]], None]
    interrupt: Callable[[Attempt], None]
    inspect: Callable[[Attempt], Snapshot]
    on_drain: Callable[[DatabaseWorker, bool], None]
    on_empty: Callable[[DatabaseWorker], None]
    on_isolation: Callable[[], None]
    is_told_to_stop: Callable[[], bool] = lambda: False
    in_flight: list[AttemptsInFlight] = field(default_factory=list)


class DatabaseWorker:
    """Claims jobs from ``settings.database``, renews their leases, and records their outcomes."""

    def __init__(self, settings: PgJobsSettings, registry: Registry, worker: SharedParts) -> None:
        self._settings = settings
        self._registry = registry
        self._worker = worker
        #: The NOTIFY channel on which producers wake this database worker.
        self._channel = f"pgjobs_{secrets.token_hex(8)}"
        self._heartbeat_listens = settings.listen and not settings.listen_database
        self._measurements = Measurements()
        self._chunks = Chunks(registry, worker.id, settings.lease_duration)
        #: The attempts that were waiting for their write at the last ``free_slots_of_unwritten``.
        self._unwritten_at_last_call: set[Attempt] = set()
        self.in_flight = AttemptsInFlight(worker.capacity.loads, worker.round_robin.changed)
        worker.in_flight.append(self.in_flight)
        self._excluded_queues = find_excluded_queues(worker.options, registry)
        self.order = self._new_order(registry)
        self.outcome_counter = OutcomeCounter(registry, worker.id)
        self.unblocker = Unblocker(self._prefer, listen=settings.listen)
        context = self._new_claim_context()
        self._handoffs = Handoffs(context, self.unblocker, OrphanedClaims(worker.id, settings))
        self.finisher = self._new_finisher(registry)
        self._sink = self._new_sink()
        self.admission = self._new_admission(registry)
        self.claimer = self._new_claimer(context, registry)
        self._listener = self._new_listener()
        self.heartbeat = self._new_heartbeat()

    def start(self) -> None:
        """Start the threads."""
        self.heartbeat.start()
        if self._settings.listen:
            self._listener.start()
        self.finisher.start()
        self.claimer.start()

    def stop_listening(self) -> None:
        """Stop the listener, if it was started."""
        if self._settings.listen:
            self._listener.stop()

    def free_slots_of_unwritten(self) -> None:
        """Free the slots of attempts whose outcome has waited for its write since the last call.

        Otherwise one shard's outage would fill the pools and starve all other shards.
        """
        ended = {attempt for attempt in self.in_flight.all() if attempt.has_ended}
        if unwritten := ended & self._unwritten_at_last_call:
            self.in_flight.free_slots(unwritten)
        self._unwritten_at_last_call = ended

    def _new_order(self, registry: Registry) -> QueueOrder:
        options = self._worker.options
        weights = choose_queues(options, registry, self._excluded_queues)
        return QueueOrder(weights, is_strict=options.is_strict and options.queues is not None)

    def _new_finisher(self, registry: Registry) -> Finisher:
        return Finisher(
            session=self._new_session("finish"),
            worker_id=self._worker.id,
            in_flight=self.in_flight,
            backoff_base=self._settings.backoff_base,
            backoff_cap=self._settings.backoff_cap,
            random=self._worker.random,
            outcome_counter=self.outcome_counter,
            measurements=self._measurements,
            unblocker=self.unblocker,
            handoffs=self._handoffs,
            registry=registry,
        )

    def _new_sink(self) -> OutputSink:
        """Return what stores the text that handlers write for users."""
        return self.finisher.output

    def _new_heartbeat(self) -> Heartbeat:
        settings = self._settings
        return Heartbeat(
            session=self._new_session(
                "listen heartbeat" if self._heartbeat_listens else "heartbeat",
                max(settings.lease_duration / 3, _HEARTBEAT_TIMEOUT),
                listens=self._heartbeat_listens,
            ),
            listener=self._listener if self._heartbeat_listens else None,
            worker_id=self._worker.id,
            in_flight=self.in_flight,
            lease=settings.lease_duration,
            tolerance=settings.outage_tolerance,
            interval=settings.heartbeat_interval,
            check_interval=min(settings.poll_interval, settings.heartbeat_interval),
            queues=lambda: self.order.names,
            concurrency=self._worker.concurrency,
            slots=self._worker.capacity.slots,
            busy_pools=self._worker.capacity.list_busy_pools,
            channel=self._channel if settings.listen else None,
            measurements=self._measurements,
            release=settings.current_release,
            on_drain=partial(self._worker.on_drain, self),
            inspect=self._worker.inspect,
            on_lost_or_cancelled=self._worker.interrupt,
            on_isolation=self._worker.on_isolation,
            is_told_to_stop=self._worker.is_told_to_stop,
            random=self._worker.random,
        )

    def _new_listener(self) -> Listener:
        settings = self._settings
        return Listener(
            session=Session(
                settings.listen_database or settings.database,
                f"pgjobs listen {self._worker.id}",
                replace(SessionOptions.from_settings(settings), keeps_state=True, listens=True),
            ),
            channel=self._channel,
            wake=self.claimer.note_notified,
            uses_heartbeat_connection=self._heartbeat_listens,
            random=self._worker.random,
        )

    def _new_admission(self, registry: Registry) -> Admission:
        settings = self._settings
        hooks = partial(
            registry.hooks,
            queue=settings.default_queue,
            max_attempts=settings.default_max_attempts,
        )
        return Admission(
            declared=Declarations(registry, hooks),
            worker_id=self._worker.id,
            unblocker=self.unblocker,
            room_in=self._worker.capacity.room,
            end_unstarted=lambda jobs: end_from_outside(self._build_attempts(jobs)),
            find_slow=self._find_slow_surplus,
            prefetches=settings.prefetch,
            has_one_thread=self._worker.options.concurrency <= 1,
        )

    def _find_slow_surplus(self, jobs: list[ClaimedJob]) -> list[ClaimedJob]:
        """Return the jobs at the end of a claim that would wait too long for a slot."""
        names = {job.job_name for job in jobs}
        worker = self._worker
        loads = {name: worker.capacity.loads[worker.routing.pool_of(name)] for name in names}
        # Always keep chunked jobs, because the jobs of a chunk share one slot.
        names_to_keep = {name for name in names if self._chunks.size_of(name)}
        return find_slow_surplus(jobs, loads, names_to_keep)

    def _new_claim_context(self) -> ClaimContext:
        worker = self._worker
        return ClaimContext(
            session=self._new_claim_session(),
            worker_id=worker.id,
            settings=self._settings,
            options=worker.options,
            order=self.order,
            in_flight=self.in_flight,
            all_attempts=lambda: (
                attempt for in_flight in worker.in_flight for attempt in in_flight.all()
            ),
            pool_of=worker.routing.pool_of,
            capacity=worker.capacity,
            round_robin=worker.round_robin,
            stopping=worker.stopping,
            random=worker.random,
        )

    def _new_claimer(self, context: ClaimContext, registry: Registry) -> Claimer:
        worker = self._worker
        poller = Poller(
            context, discovers_queues=worker.options.queues is None, excluded=self._excluded_queues
        )
        return Claimer(
            poller,
            refused_job_stager=RefusedJobStager(poller, registry),
            chunks=self._chunks,
            admission=self.admission,
            handoffs=self._handoffs,
            outcome_counter=self.outcome_counter,
            measurements=self._measurements,
            start=self._start_jobs,
            on_empty=partial(worker.on_empty, self) if worker.options.until_empty else None,
        )

    def _new_claim_session(self) -> Session:
        # Only this session checks the database's environment. If that is renamed, claims are
        # refused, but running jobs must still record their outcomes.
        return EnvironmentSession(self._settings, f"pgjobs claim {self._worker.id}")

    def _new_session(
        self, purpose: str, longest_response: timedelta | None = None, *, listens: bool = False
    ) -> Session:
        return Session(
            self._settings.database,
            f"pgjobs {purpose} {self._worker.id}",
            SessionOptions.from_settings(
                self._settings, longest_response=longest_response, listens=listens
            ),
        )

    def _prefer(self, queue: str) -> int:
        """Claim from ``queue`` next. Return how many of its jobs could start right away."""
        if self._worker.stopping.is_set() or queue not in self.order.served:
            return 0
        self.claimer.prefer(queue)
        return self._worker.capacity.free(queue)

    def _start_jobs(self, jobs: list[ClaimedJob], express_pool: str | None) -> list[Attempt]:
        """Create the attempts of admitted jobs, and submit them to their pools.

        With an ``express_pool``, they run in a spare thread or ahead of the prefetched jobs. See
        claim/by_name.py.
        """
        attempts = self._build_attempts(jobs)
        if express_pool:
            for attempt in attempts:
                if express_pool == SPARE and attempt.pool == THREADS:
                    attempt.pool = SPARE
                attempt.is_express = attempt.pool == express_pool
        self._chunks.form(attempts)
        # In flight before they run: a job that is waiting for a slot also needs its lease renewed.
        self.in_flight.add(attempts)
        self._worker.submit([attempt for attempt in attempts if attempt.takes_slot])
        return attempts

    def _record(self, attempt: Attempt, outcome: AttemptOutcome) -> None:
        """Pass the outcome of an attempt to the finisher, which writes it."""
        # If this worker couldn't run the job, the stager must learn that before the write.
        # Otherwise it could make the job pending again for this worker: see claim/refused_jobs.py.
        self.claimer.refused_job_stager.note_outcome(attempt, outcome)
        self.finisher.submit(attempt, outcome)

    def _build_attempts(self, jobs: list[ClaimedJob]) -> list[Attempt]:
        if self._settings.shards:
            for job in jobs:
                job.shard = self._settings.database
        worker = self._worker
        record = self._record
        # A claim has many jobs but few names, so look up each name only once. The pool also
        # depends on a job's ``losses``, because a suspected poison pill runs in a child process.
        kinds = {(job.job_name, job.losses) for job in jobs}
        pools = {
            (name, losses): worker.routing.pool_of(name, losses=losses) for name, losses in kinds
        }
        chunked = {name for name, _ in kinds if self._chunks.size_of(name) is not None}
        limited = {name for name, _ in kinds if self._declares_concurrency(name)}
        hooked = {name for name, _ in kinds if self._declares_hook(name)}
        now = monotonic()
        return [
            Attempt(
                job,
                build_context(
                    job,
                    worker.id,
                    worker.stopping,
                    is_chunked=job.job_name in chunked,
                    sink=self._sink,
                ),
                pools[job.job_name, job.losses],
                record,
                claimed_at=now,
                has_concurrency_limit=job.job_name in limited,
                has_hook=job.job_name in hooked,
            )
            for job in jobs
        ]

    def _declares_hook(self, job_name: str) -> bool:
        # A Celery task's hook only reports its end.
        definition = self._registry.peek(job_name)
        return bool(definition and definition.on_failure and not definition.is_foreign)

    def _declares_concurrency(self, job_name: str) -> bool:
        definition = self._registry.peek(job_name)
        return definition is not None and definition.declares_concurrency
