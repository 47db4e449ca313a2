"""Run enqueued jobs in a test, without a worker process.

``run_jobs`` drives one ``InlineWorker`` for each shard: it claims an attempt, runs it in the
calling thread, and records its outcome. A *journal* is the object that runs and records the steps
of one attempt. ``last_step`` is the step after which to simulate a crash, if any.
"""

from __future__ import annotations

import logging
from asyncio import CancelledError
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from functools import partial
from types import TracebackType
from typing import Any, Final, Literal

from .. import signals
from ..adapters.task_objects import Task
from ..conf import get_shards
from ..definitions.privacy.encryption import read_arguments
from ..definitions.registry import registry
from ..exceptions import AttemptError, InvalidPayload, LeaseLost, StorageUnavailable, UnknownJob
from ..handler.context import JobContext, has_seen_stop
from ..handler.errors import WORKER_FRAME_PATHS
from ..handler.results import read_result, stored_result
from ..handler.steps.journal import Journal, JournalHook
from ..models import ActiveJob, CompletedJob
from ..models.jobs import find_job
from ..outcomes import ERRORS_AND_OUTCOMES
from ..parsing.errors import shorten
from ..producer.handles.enqueued import get_job
from ..producer.jobs import Job, JobRequest
from ..shards import ask_for, selected_shards
from ..states import Outcome
from ..store.finish.finishing import AttemptOutcome, UnsuccessfulEnding
from ..worker.attempts import Attempt
from .assertions import as_request
from .clock import undo_double_counting
from .replays import Crash, Replay, Stop, find_difference
from .worker import InlineWorker

#: By default, jobs are taken for an endless loop after this many attempts, or after this many for
#: each job that was unfinished at the start, whichever is more.
MOST_RUNS: Final = 5_000
_RUNS_PER_JOB: Final = 10

#: The exceptions that ``raise_errors=False`` suppresses. A worker also records others as failures,
#: such as KeyboardInterrupt and pytest's own outcomes, but those must end the test.
_HANDLER_ERRORS: Final = (*ERRORS_AND_OUTCOMES, BaseExceptionGroup, SystemExit, CancelledError)

logger = logging.getLogger("django_pgjobs")


@dataclass(frozen=True, slots=True, kw_only=True)
class JobRun:
    """One attempt made by ``run_jobs``.

    Attributes:
        id: The job's id.
        name: The job's registered name.
        arguments: The handler's arguments by name.
        attempt: The attempt number, starting at 1.
        outcome: How the attempt ended, such as ``"completed"`` or ``"failed"``.
        error: The exception that failed the attempt, or None.
    """

    id: int
    name: str
    arguments: dict[str, Any]
    attempt: int
    outcome: Outcome
    error: BaseException | None = field(default=None, compare=False)

    @property
    def job(self) -> ActiveJob | CompletedJob | None:
        """The job's current row, with its ``status``. None if it has been deleted."""
        return ask_for(self.id, lambda: find_job(self.id))

    @property
    def result(self) -> Any:
        """The handler's return value, as it was stored."""
        return read_result(self.id, stored_result(self.job), self.name)

    @property
    def output(self) -> str:
        """The job's current output, from ``context.write()``."""
        return get_job(self.id).read_output().text


class _HelperCalls:
    """Counts the helpers that are running, during which eager mode must not start any jobs."""

    depth = 0

    def __enter__(self) -> None:
        self.depth += 1

    def __exit__(self, *error: object) -> None:
        self.depth -= 1


helper_calls: Final = _HelperCalls()


def run_jobs(
    job: Job[..., Any] | Task | str | None = None,
    *,
    queue: str | None = None,
    raise_errors: bool = True,
    crash_after: Literal["claim", "handler"] | None = None,
    crash_after_step: str | None = None,
    replay_steps: bool = False,
    max_jobs: int | None = None,
) -> list[JobRun]:
    """Run all jobs that are due, including those that they enqueue, until none are left.

    Jobs run in the calling thread, and inside the test's transaction if there is one. Everything
    else works as in a worker: claims, middleware, signals and outcomes. Maintenance runs first:
    due jobs become pending, expired jobs are cancelled, and attempts with expired leases end.

    Each job runs at most once per call. A job that failed or was snoozed waits, like a delayed
    job, until you ``advance`` the time, or move a clock that time-machine or freezegun has frozen.
    The exception is a job whose handler waits for a message or another job: it continues in the
    same call if its wait ends. So do the parts of a chunk that is split without a delay.

    Args:
        job: Run only this job, task or job name, also under its former names.
        queue: Run only the jobs of this queue.
        raise_errors: Re-raise a handler's exception as soon as its attempt is recorded. Pass False
            to continue, and inspect the returned attempts instead.
        crash_after: Simulate a worker crash during every job: right after the ``"claim"``, or
            after the ``"handler"`` has run but before its outcome is recorded. The leases expire
            immediately, so the next call runs those jobs again.
        crash_after_step: Simulate a worker crash as soon as a job has recorded the step with this
            name. Jobs that don't finish such a step run as usual.
        replay_steps: Suspend each workflow after every step, as a deploy can, and run its handler
            again from the top. Fail the test if that replay doesn't go on to the same step or
            wait. The suspended attempts are not returned.
        max_jobs: Guards against endless loops: fail the test if it runs more jobs than this.
            Defaults to ten for each job that is unfinished at the start, and at least 5,000.

    Returns:
        The attempts, in the order in which they ran.

    Raises:
        Exception: Whatever a handler raised, with its traceback.
        UnknownJob: ``job`` or an enqueued job is not declared in the code.
        AssertionError: There were more than ``max_jobs``, there was no job to crash, or a replay
            took another path.
        ValueError: ``max_jobs`` is not a positive integer, or ``crash_after`` is combined with
            ``crash_after_step`` or ``replay_steps``.
    """
    __tracebackhide__ = True
    _check_options(crash_after, crash_after_step, replay_steps, max_jobs)
    if queue is not None and not (isinstance(queue, str) and queue):
        raise ValueError(f"queue must be the name of a queue, not {queue!r}.")
    job_names = None if job is None else _list_names(job)
    runs: list[JobRun] = []
    run_attempt = partial(_run_to_next_step, stops={}) if replay_steps else _run
    # If the test has called advance() and also moved its frozen clock, count that time only once.
    undo_double_counting()
    with helper_calls, ExitStack() as stack:
        workers = [
            stack.enter_context(closing(InlineWorker(get_shards()[alias].settings, registry)))
            for alias in selected_shards()
        ]
        unfinished = sum(worker.count_unfinished() for worker in workers)
        limit = max_jobs or max(MOST_RUNS, _RUNS_PER_JOB * unfinished)
        for worker, attempt in _claim_all(workers, job_names, queue):
            if crash_after is None:
                new_runs = run_attempt(worker, attempt, crash_after_step)
            else:
                new_runs = _crash(worker, attempt, crash_after)
            for run in new_runs:
                must_raise = raise_errors or not isinstance(run.error, _HANDLER_ERRORS)
                if run.error is not None and must_raise:
                    run.error.add_note(_describe_failed_run(run))
                    raise run.error.with_traceback(_handler_traceback(run.error))
            runs += new_runs
            if len(runs) > limit:
                raise AssertionError(
                    f"run_jobs() has run more than {limit:,} jobs. Does {runs[-1].name} enqueue "
                    "itself in an endless loop? If not, pass a higher max_jobs."
                )
    _check_crashed(runs, crash_after, crash_after_step)
    return runs


def _list_names(job: object) -> tuple[str, ...]:
    """Return the names that select a job. A former name selects only itself."""
    if isinstance(job, JobRequest) and not isinstance(job, Job):
        raise TypeError("run_jobs() doesn't select by the options of using(). Pass the job.")
    definition = as_request(job).definition
    return (job,) if isinstance(job, str) and job != definition.name else definition.names


def _check_crashed(runs: list[JobRun], crash_after: object, crash_after_step: object) -> None:
    """Fail the test if it has asked for a crash that didn't happen."""
    __tracebackhide__ = True
    if crash_after is not None and not runs:
        raise AssertionError("run_jobs(crash_after=…) cannot simulate a crash: no job is due.")
    if crash_after_step is not None and all(run.outcome != Outcome.LOST for run in runs):
        raise AssertionError(
            f"run_jobs() cannot simulate a crash: no job has finished step {crash_after_step!r}."
        )


def _check_options(
    crash_after: object, crash_after_step: object, replay_steps: bool, max_jobs: object
) -> None:
    if max_jobs is not None and (type(max_jobs) is not int or max_jobs < 1):
        raise ValueError(f"max_jobs must be a positive integer, not {max_jobs!r}.")
    if crash_after is not None and crash_after_step is not None:
        raise ValueError("Pass either crash_after or crash_after_step, not both.")
    if crash_after is not None and replay_steps:
        raise ValueError("Pass either crash_after or replay_steps, not both.")
    if crash_after not in (None, "claim", "handler"):
        logger.warning("crash_after takes 'claim' or 'handler'. %r means 'claim'.", crash_after)


def _claim_all(
    workers: list[InlineWorker], job_names: tuple[str, ...] | None, queue: str | None
) -> Iterator[tuple[InlineWorker, Attempt]]:
    """Yield attempts until no shard has any. A job may enqueue on a shard that was empty."""
    for worker in workers:
        worker.maintain()
    while claimed := _claim_next(workers, job_names, queue):
        worker, attempt = claimed
        # There is no heartbeat thread, so the handler's own calls store progress and check for a
        # cancellation.
        worker.install_relay(attempt)
        yield worker, attempt


def _claim_next(
    workers: list[InlineWorker], job_names: tuple[str, ...] | None, queue: str | None
) -> tuple[InlineWorker, Attempt] | None:
    for worker in workers:
        if attempt := worker.claim(job_names, queue):
            return worker, attempt
    return None


def _run_to_next_step(
    worker: InlineWorker, attempt: Attempt, last_step: str | None, stops: dict[int, Stop]
) -> list[JobRun]:
    """Run an attempt for ``replay_steps``, and fail the test if a replay takes another path.

    ``stops`` says, by job id, where each job that awaits its replay was suspended. An attempt that
    is suspended for another replay returns no runs.
    """
    __tracebackhide__ = True
    context = attempt.context
    expected = stops.pop(attempt.job.id, None)
    replay = Replay(expected)
    runs = _run(worker, attempt, last_step, replay)
    outcome = runs[0].outcome
    error = runs[0].error
    # If this was a replay, compare its path, unless the handler has seen that it is cancelled and
    # may have left early.
    if expected and not has_seen_stop(context):
        # A handler that has returned can still fail with a StepError, for skipping a step.
        has_returned = outcome is Outcome.COMPLETED or context._step_error is not None
        difference = find_difference(context, expected, replay.detour, has_returned=has_returned)
        if difference:
            raise AssertionError(difference) from error
    # If the hook has suspended the job for a replay, let it be claimed again at once.
    if replay.stop and outcome is Outcome.SNOOZED:
        stops[context.id] = replay.stop
        worker.resume(attempt)
        return []
    return runs


def _run(
    worker: InlineWorker, attempt: Attempt, last_step: str | None, *hooks: JournalHook
) -> list[JobRun]:
    """Run an attempt, record its outcomes, and return a run for each job of its chunk.

    Simulate a crash if it has reached ``last_step``.
    """
    crash = Crash(last_step)
    attempt.context._new_journal = partial(Journal, hooks=[*hooks, crash])
    with _collect_errors() as errors:
        ended = worker.execute(attempt)
    if crash.has_happened:
        worker.abandon(attempt)
        return [_build_run(attempt, Outcome.LOST)]
    worker.finish(ended)
    return [_build_ended_run(member, outcome, errors) for member, outcome in ended]


def _build_ended_run(
    attempt: Attempt, outcome: AttemptOutcome, errors: Mapping[int, BaseException]
) -> JobRun:
    """Return the ``JobRun`` of an attempt whose handler has ended."""
    if attempt.is_lost:
        error = LeaseLost(
            f"Job {attempt.job.id} lost its lease: something ended its attempt while it ran.",
            job_id=attempt.job.id,
            fence_token=attempt.job.fence_token,
        )
        return _build_run(attempt, Outcome.LOST, error)
    # A handler that returns after finding ``is_cancelled`` true is cancelled, not completed.
    if outcome.outcome is Outcome.COMPLETED and has_seen_stop(attempt.context):
        return _build_run(attempt, Outcome.CANCELLED)
    return _build_run(attempt, outcome.outcome, _find_error(attempt, outcome, errors))


def _crash(worker: InlineWorker, attempt: Attempt, point: str) -> list[JobRun]:
    """Simulate a crash at ``point``: after the claim, or after the handler has run."""
    failures: dict[Attempt, BaseException | None] = {}
    if point == "handler":
        with _collect_errors() as errors:
            ended = worker.execute_uncommitted(attempt)
        failures = {member: _find_error(member, outcome, errors) for member, outcome in ended}
    worker.abandon(attempt)
    return [
        _build_run(member, Outcome.LOST, failures.get(member)) for member in attempt.chunk_members
    ]


def _find_error(
    attempt: Attempt, outcome: AttemptOutcome, errors: Mapping[int, BaseException]
) -> BaseException | None:
    """Return the exception that failed an attempt, or None if it didn't fail."""
    # RELEASED means that the job was requeued. A worker would try again later, but a test needs to
    # see the cause.
    match outcome.outcome:
        case Outcome.FAILED | Outcome.TIMEOUT:
            return errors[attempt.job.id]
        case Outcome.RELEASED if isinstance(errors.get(attempt.job.id), StorageUnavailable):
            return errors[attempt.job.id]
        case Outcome.RELEASED if isinstance(outcome, UnsuccessfulEnding):
            if outcome.traceback and attempt.job.id in errors:
                # The handler failed, but an outage, a migration or another job may be to blame.
                return errors[attempt.job.id]
            # The only other reason for a requeue here is a job that this code can't run.
            return UnknownJob(outcome.error_message)
    return None


def _build_run(attempt: Attempt, outcome: Outcome, error: BaseException | None = None) -> JobRun:
    job = attempt.job
    try:
        arguments = read_arguments(
            job.payload, job_name=job.job_name, tenant_id=job.tenant_id, meta=job.meta
        )
        arguments = (
            attempt.definition.rebuild_arguments(arguments) if attempt.definition else arguments
        )
    except (AttemptError, InvalidPayload):
        # The attempt's own error already reports this.
        arguments = {}
    return JobRun(
        id=job.id,
        name=job.job_name,
        arguments=arguments,
        attempt=attempt.job.attempt,
        outcome=outcome,
        error=error,
    )


@contextmanager
def _collect_errors() -> Iterator[dict[int, BaseException]]:
    """Collect the exception of each failed job by job id, since an outcome has only its text."""
    errors: dict[int, BaseException] = {}

    def note(*, error: BaseException | None, context: JobContext, **named: Any) -> None:
        if error is not None:
            errors[context.id] = error

    signals.job_finished.connect(note)
    try:
        yield errors
    finally:
        signals.job_finished.disconnect(note)


def _describe_failed_run(run: JobRun) -> str:
    arguments = shorten(repr(run.arguments))
    return (
        f"Raised by attempt {run.attempt} of {run.name}, enqueued with {arguments}. "
        "Use run_jobs(raise_errors=False) to return the error instead of raising it."
    )


def _handler_traceback(error: BaseException) -> TracebackType | None:
    """Return an exception's traceback without the worker's own frames at the top."""
    trace = error.__traceback__
    while trace is not None and trace.tb_frame.f_code.co_filename.startswith(WORKER_FRAME_PATHS):
        trace = trace.tb_next
    return trace or error.__traceback__
