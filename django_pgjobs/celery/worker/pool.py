"""Adapt Celery's pool to the interface that our worker expects, ``worker.pools.pool.Pool``.

A job becomes a message only when a slot is free. Until then it waits here, and can be requeued.

A claimed job goes through these steps:

- ``submit`` adds it to the waiting attempts.
- ``deliver`` passes its message to Celery's consumer, under a *delivery tag* that names the job
  and its fencing token. From then on a ``Handover`` tracks it, and turns the callbacks of
  Celery's pool into its outcome.
- Celery calls its pool's ``apply_async``, which is replaced here to run our code around the task.
- ``_end`` passes the outcome to our worker, and frees the slot.

A task with a *custom strategy*, as in celery-batches, may *collect* messages to run them later.
"""

from __future__ import annotations

import logging
import threading
from collections import defaultdict, deque
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial
from time import monotonic
from typing import Any, Final

from celery import signals
from celery.concurrency import prefork
from celery.utils.functional import noop

from ...definitions.privacy.encryption import ENCRYPTED_MARK
from ...definitions.privacy.removal import clean_arguments
from ...exceptions import UndecodablePayload
from ...outcomes import ERRORS_AND_OUTCOMES
from ...sentry import protect_process
from ...store.celery.tasks import TaskState
from ...store.claim.claiming import ClaimedJob
from ...store.finish.finishing import AttemptOutcome, Success
from ...worker.attempts import Attempt, Phase
from ...worker.capacity import MAX_IN_FLIGHT, PoolLoad
from ...worker.pools.factory import PoolDependencies
from ...worker.run.execution import decode
from ...worker.run.outcomes.end_attempt import end_from_outside
from ...worker.run.outcomes.failures import classify, requeued
from ...worker.run.stacks import Snapshot
from .. import internals
from ..broker.sending import read_time_header
from ..connections import close_kept_connections, start_keeping_connections
from ..running.delivery import open_message
from ..runs import TaskRun, revocation_outcome
from .execution import Assignment
from .handover import Handover
from .rate_limits import RateLimitLine

logger: Final = logging.getLogger("django_pgjobs.worker")

#: Starts the delivery tag of a job's message. A Broadcast task has no job.
_TAG_PREFIX: Final = "job:"


class CeleryPool:
    """Delivers claimed jobs to Celery's ``consumer``, and follows them into its pool.

    Attributes:
        receivers: The function that takes a message, for each queue that Celery consumes.
        wake: Makes the consumer's thread call ``deliver``.
    """

    def __init__(
        self,
        consumer: Any,
        load: PoolLoad,
        dependencies: PoolDependencies,
        free_slot: Callable[[Attempt], None],
    ) -> None:
        self.receivers: dict[str, Callable[[dict[str, Any]], None]] = {}
        self.wake: Callable[[], None] = noop
        self._consumer = consumer
        self._load = load
        self._dependencies = dependencies
        self._free_slot = free_slot
        self._lock = threading.Lock()
        self._waiting = deque[Attempt]()
        self._delivered: dict[str, Handover] = {}
        #: The tags of the messages that a custom strategy has collected. They take no slot.
        self._collected: set[str] = set()
        #: When an attempt was last submitted or delivered.
        self._moved_at = 0.0
        #: For each task name, the order of the tasks that were postponed for its ``rate_limit``.
        self._rate_lines = defaultdict[str, RateLimitLine](RateLimitLine)
        # Runs the query that precedes each task: it checks for a revocation, and may acknowledge
        # the task. One thread does it, so that the whole process needs only one connection,
        # although it may have a thousand greenlets.
        self._start_query_thread = ThreadPoolExecutor(
            max_workers=1,
            thread_name_prefix="pgjobs-starter",
            initializer=start_keeping_connections,
        )
        self._original_apply_async = consumer.pool.apply_async
        consumer.pool.apply_async = self._apply_async
        signals.task_received.connect(self._on_received)
        signals.task_revoked.connect(self._on_revoked)

    # Called by our worker.

    @property
    def size(self) -> int:
        """The number of slots, which remote control can change."""
        return internals.count_slots(self._consumer)

    @property
    def is_busy(self) -> bool:
        """Whether Celery has a message."""
        return bool(self._delivered)

    def start(self) -> None:
        """Do nothing: Celery starts its own pool."""

    def submit(self, attempts: Sequence[Attempt]) -> None:
        """Deliver attempts in this order, as slots become free."""
        with self._lock:
            self._waiting.extend(attempts)
            self._moved_at = monotonic()
        if any(attempt.job.queue_name not in self.receivers for attempt in attempts):
            # Celery no longer consumes one of their queues. Requeue the undelivered jobs only.
            self.requeue(is_dropped=lambda handover: False)
        self.wake()

    def begin_drain(self) -> list[Attempt]:
        """Remove and return the attempts that haven't been delivered."""
        with self._lock:
            waiting, self._waiting = self._waiting, deque()
        return list(waiting)

    def remove_stalled(self, after: float) -> list[Attempt]:
        """Remove and return the attempts that are waiting behind slow tasks."""
        return self.begin_drain() if monotonic() - self._moved_at >= after else []

    def interrupt(self, attempt: Attempt) -> None:
        """Kill a task that is cancelled, or that another worker may be running by now."""
        handover = self._delivered.get(_delivery_tag(attempt))
        # Spare a task whose lease is lost if it was acknowledged early (it has no acks_late),
        # because no other worker runs it again.
        if handover and not (attempt.is_lost and attempt.acknowledges_early):
            handover.kill(
                self._consumer.pool, self._dependencies.settings.timeout_grace.total_seconds()
            )

    def force_stop(self, attempt: Attempt) -> None:
        """Kill a task at once."""
        if handover := self._delivered.get(_delivery_tag(attempt)):
            handover.kill(self._consumer.pool, grace=0)

    def inspect(self, attempt: Attempt) -> Snapshot:
        """Return an empty snapshot: Celery's pools don't tell what a task is doing."""
        return Snapshot()

    def stop(self) -> None:
        """Close the connection that records starts."""
        self._start_query_thread.submit(close_kept_connections)
        self._start_query_thread.shutdown()

    # Called by the transport and the bootstep.

    def requeue(self, is_dropped: Callable[[Handover], bool]) -> None:
        """Requeue all jobs that haven't been delivered, and some that have.

        ``is_dropped`` chooses the delivered ones: those that Celery will no longer run.
        """
        # Without an outcome, end_from_outside() requeues the attempts.
        end_from_outside(self.begin_drain())
        for handover in filter(is_dropped, list(self._delivered.values())):
            handover.end(requeued(handover.attempt))

    def deliver(self) -> bool:
        """Pass the next job to Celery if a slot is free. Return whether there was one."""
        self._load.size = self.size
        with self._lock:
            # Each delivered message takes a slot, unless a custom strategy has only collected it.
            taken_slots = len(self._delivered) - len(self._collected)
            if not self._waiting or taken_slots >= self._load.size:
                return False
            attempt = self._waiting.popleft()
            self._moved_at = monotonic()
        receive = self.receivers.get(attempt.job.queue_name)
        delay = self._rate_limit_delay(attempt.job, attempt.context.database)
        # Requeue the job if Celery no longer consumes its queue, if it must wait for its rate
        # limit, or if its lease was lost while it waited here.
        if receive is None or delay or attempt.is_lost:
            self._end(attempt, requeued(attempt, delay=timedelta(seconds=delay)))
            return True
        definition = self._dependencies.registry.get(attempt.job.job_name)
        attempt.definition = definition
        task = self._consumer.app.tasks[definition.name]
        # ENCRYPTED_MARK shows that the arguments are encrypted. Keep them out of this process's
        # Sentry events.
        if ENCRYPTED_MARK in attempt.job.payload:
            protect_process()
        try:
            decode(definition, attempt)
            envelope, body = self._open_message(task, attempt)
        except ERRORS_AND_OUTCOMES as error:
            self._end(attempt, classify(attempt, error))
            return True
        handover = Handover(attempt, definition, task, envelope, partial(self._end, attempt))
        self._hand_over(handover, receive, body)
        return True

    def acknowledge(self, tag: str, rejection: Exception | None = None) -> bool:
        """Take Celery's ack or rejection. Return whether the message is a job's.

        That ends the job only with a custom strategy, which reports nothing else. The job
        succeeds after an ack, and otherwise ends with the exception ``rejection``.
        """
        handover = self._delivered.get(tag)
        # If the strategy has passed the task to Celery's pool, the pool's callbacks end the job.
        if handover and handover.has_custom_strategy and handover.started_at is None:
            if rejection is None:
                handover.end(Success(*handover.attempt.key, result=None))
            else:
                handover.fail(rejection, is_final=False)
        return tag.startswith(_TAG_PREFIX)

    def _open_message(self, task: Any, attempt: Attempt) -> tuple[dict[str, Any], Any]:
        """Return a job's message, without an eta or expiry that an operator has overridden."""
        context = attempt.context
        now = datetime.now(UTC)
        envelope, body = open_message(task.app, context, context.queue, **context.arguments)
        headers = envelope["headers"]
        # Unpack the limits here, so that a malformed header fails only this job. Celery unpacks
        # them after it has taken a slot, where an error stops its worker.
        hard_limit, soft_limit = headers.get("timelimit") or (None, None)
        headers["timelimit"] = [hard_limit, soft_limit]
        if (read_time_header(headers, "eta") or now) > now:
            # The job is due, but Celery would hold it back.
            headers["eta"] = None
        # Celery would skip a task that is revoked or has expired. If an operator has redriven the
        # job, make Celery forget both. A dry run only reads the job's state.
        would_be_skipped = (
            internals.is_revoked(headers["id"])
            or (read_time_header(headers, "expires") or now) < now
        )
        run = TaskRun(task, context, envelope)
        if would_be_skipped and self._start(run, is_dry_run=True).is_redriven:
            headers["expires"] = None
            internals.forget_revocation(headers["id"])
        return envelope, body

    def _hand_over(
        self, handover: Handover, receive: Callable[[dict[str, Any]], None], body: Any
    ) -> None:
        """Give Celery a job's message. One that it can't read fails the job."""
        tag = _delivery_tag(handover.attempt)
        handover.envelope["properties"]["delivery_tag"] = tag
        self._delivered[tag] = handover
        try:
            receive({**handover.envelope, "body": body})
        except Exception as error:
            if handover.request is not None:
                # Celery has read the message, so the fault is its worker's.
                raise
            logger.exception("Celery could not read a message: id=%s", handover.attempt.job.id)
            handover.fail(error, is_final=False)
            return
        if handover.has_custom_strategy:
            self._note_collected(tag)
        elif handover.request is None:
            # Celery hasn't sent task_received, on which _on_received() sets the request.
            refusal = UndecodablePayload("Celery has refused the message. Its log says why.")
            handover.fail(refusal, is_final=False)

    def _rate_limit_delay(self, job: ClaimedJob, database: str) -> float:
        """Return the seconds for which a task should wait in its queue for its rate limit."""
        # Celery's token bucket for the task's rate_limit. Its contents are the tasks that already
        # wait in Celery's memory, and its fill rate is in starts per second.
        bucket = self._consumer.task_buckets[job.job_name]
        if self._consumer.disable_rate_limits or not bucket:
            return 0.0
        spacing = 1 / bucket.fill_rate
        wait = bucket.expected_time() + len(bucket.contents) * spacing
        line = self._rate_lines[job.job_name]
        return line.postponement(job, database, now=monotonic(), wait=wait, spacing=spacing)

    def _note_collected(self, tag: str) -> None:
        """Free the slot of a message that a custom strategy keeps for later.

        That lets celery-batches collect more messages than there are slots, up to Celery's
        prefetch count.
        """
        with self._lock:
            handover = self._delivered.get(tag)
            prefetch_count = self._consumer.qos.value or MAX_IN_FLIGHT
            if handover is None or handover.started_at or len(self._collected) >= prefetch_count:
                return
            self._collected.add(tag)
        self._free_slot(handover.attempt)

    def _end(self, attempt: Attempt, outcome: AttemptOutcome) -> None:
        """Stop tracking an attempt, pass its outcome to our worker, and let the next one in."""
        tag = _delivery_tag(attempt)
        with self._lock:
            handover = self._delivered.pop(tag, None)
            self._collected.discard(tag)
        if handover and handover.started_at:
            attempt.seconds = monotonic() - handover.started_at
            self._load.run_time.note(attempt.seconds)
        if isinstance(outcome, Success):
            job = attempt.job
            outcome.cleaned_arguments = clean_arguments(job.payload, job.meta, attempt.definition)
        end_from_outside([attempt], lambda _: outcome)
        self.wake()

    def _start(self, run: TaskRun, *, is_dry_run: bool = False) -> TaskState:
        """Run the query that precedes a task, in the thread with the connection, and wait."""
        return self._start_query_thread.submit(run.start, is_dry_run=is_dry_run).result()

    # Called by Celery.

    def _on_received(self, request: Any, **kwargs: Any) -> None:
        if handover := self._delivered.get(request.message.delivery_tag):
            handover.request = request

    def _on_revoked(self, request: Any, expired: bool, **kwargs: Any) -> None:
        if handover := self._delivered.get((request.properties or {}).get("delivery_tag", "")):
            handover.fail(revocation_outcome(has_expired=expired), is_final=True)

    def _apply_async(self, target: Any, args: Any = (), kwargs: Any = None, **options: Any) -> Any:
        """Replace ``apply_async`` of Celery's pool, to run our code around each job's task.

        That code is an ``Assignment``, which calls Celery's ``target`` and returns the outcome.
        """
        tag = internals.find_delivery_tag(args)
        if not tag.startswith(_TAG_PREFIX):
            return self._original_apply_async(target, args, kwargs, **options)
        handover = self._delivered.get(tag)
        # advance() returns False if the attempt has already started or ended. The attempt gets no
        # started_at, because Celery has its own log lines and signals.
        if handover is None or not handover.attempt.advance(Phase.RUNNING):
            # The job was requeued. Only an empty task gives Celery back the slot it has taken.
            return self._original_apply_async(noop, callback=noop)
        # Leave out the payload, because Celery's own arguments already carry the message.
        job = replace(handover.attempt.job, payload="")
        assignment = Assignment(
            job,
            self._dependencies.worker_id,
            handover.envelope,
            target,
            is_encrypted=ENCRYPTED_MARK in handover.attempt.job.payload,
        )
        if isinstance(self._consumer.pool, prefork.TaskPool):
            target = assignment.run_in_child
        else:
            target = partial(assignment.run, self._consumer.app, self._start)
        return self._original_apply_async(target, args, kwargs, **handover.wrap_callbacks(options))


def _delivery_tag(attempt: Attempt) -> str:
    return f"{_TAG_PREFIX}{attempt.job.id}.{attempt.job.fence_token}"
