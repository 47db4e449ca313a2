"""Run enqueued jobs in a test, without a worker process."""

from __future__ import annotations

from asyncio import CancelledError
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from types import TracebackType
from typing import Any, Final, Literal

from .. import signals
from ..conf import get_shards
from ..definitions.arguments.encryption import read_arguments
from ..definitions.arguments.payloads import decode_stored
from ..definitions.attempts.context import JobContext
from ..definitions.attempts.errors import BETWEEN
from ..definitions.registry import registry
from ..exceptions import AttemptError, LeaseLost, StorageUnavailable, UnknownJob
from ..models.jobs import find_job
from ..shards import ask_for, shards_in_reach
from ..states import Outcome
from ..store.finish import AttemptOutcome, Ending
from ..worker.attempts import Attempt
from .worker import InlineWorker

#: More attempts than any test needs.
MOST_RUNS: Final = 1_000

#: What may be a failure of the handler. A worker takes KeyboardInterrupt for one too, and what
#: pytest raises to end a test.
_OF_HANDLERS: Final = (Exception, SystemExit, CancelledError)


@dataclass(frozen=True, slots=True, kw_only=True)
class JobRun:
    """An attempt that ``run_jobs`` has made.

    Attributes:
        id: of the job.
        name: of its definition.
        arguments: of the handler, by name.
        attempt: from 1.
        outcome: how the attempt has ended, such as ``"completed"`` or ``"failed"``.
        error: by which it has failed, or None.
    """

    id: int
    name: str
    arguments: dict[str, Any]
    attempt: int
    outcome: Outcome
    error: BaseException | None = field(default=None, compare=False)

    @property
    def job(self) -> Any:
        """The job as it is now, with its ``status``: an ActiveJob or a CompletedJob."""
        return ask_for(self.id, lambda: find_job(self.id))

    @property
    def result(self) -> Any:
        """What the handler returned, as it is kept with the job."""
        return decode_stored(getattr(self.job, "result", None))


def run_jobs(
    *, raise_errors: bool = True, crash_after: Literal["claim", "handler"] | None = None
) -> list[JobRun]:
    """Run every job that may run now, and those that they enqueue, until there are no more.

    They run in this thread and, if the test has one, in its transaction; apart from that as in a
    worker, with the same claims, middleware, signals and endings. First it does what maintenance
    does: due jobs become pending, expired ones are cancelled, and attempts end whose leases have
    run out.

    In one call a job runs once. One that has failed or was snoozed waits, as a delayed one does,
    until ``advance`` has let enough time pass.

    Args:
        raise_errors: let an error of a handler fail the test at once, after its attempt was
            recorded. False to go on, and to look at what is returned.
        crash_after: have the worker die with every job in its hands: when they have been claimed
            (``"claim"``), or when their handlers have ended and that is not on record
            (``"handler"``). The leases end with it, so that the next call runs them again.

    Returns:
        The attempts, in order.

    Raises:
        Exception: what a handler has raised, with its traceback.
        UnknownJob: a job is enqueued that no code declares.
        AssertionError: jobs enqueue jobs without end; or there was none to crash with.
    """
    __tracebackhide__ = True
    runs: list[JobRun] = []
    with ExitStack() as stack:
        workers = [
            stack.enter_context(closing(InlineWorker(get_shards()[alias].settings, registry)))
            for alias in shards_in_reach()
        ]
        for worker, attempt in _claims(workers):
            latest = (
                _run(worker, attempt)
                if crash_after is None
                else _crash(worker, attempt, crash_after)
            )
            for run in latest:
                if run.error is not None and (
                    raise_errors or not isinstance(run.error, _OF_HANDLERS)
                ):
                    run.error.add_note(_explain(run))
                    raise run.error.with_traceback(_handler_traceback(run.error))
            runs += latest
            if len(runs) >= MOST_RUNS:
                raise AssertionError(
                    f"run_jobs() has run {len(runs)} jobs, and there are more. Does "
                    f"{runs[-1].name} enqueue itself?"
                )
    if crash_after is not None and not runs:
        raise AssertionError("There is no job with which a worker could die: none may run now.")
    return runs


def _claims(workers: list[InlineWorker]) -> Iterator[tuple[InlineWorker, Attempt]]:
    """Yield attempts until no shard has one: a job of the last may enqueue on the first."""
    for worker in workers:
        worker.maintain()
    while claimed := next(((one, attempt) for one in workers if (attempt := one.claim())), None):
        yield claimed


def _run(worker: InlineWorker, attempt: Attempt) -> list[JobRun]:
    with _errors_noted() as errors:
        ended = worker.execute(attempt)
    worker.finish(ended)
    return [_run_of_ended(one, outcome, errors) for one, outcome in ended]


def _run_of_ended(
    attempt: Attempt, outcome: AttemptOutcome, errors: Mapping[int, BaseException]
) -> JobRun:
    if attempt.is_lost:
        error = LeaseLost(
            f"Something has ended the attempt of job {attempt.job.id} while it ran.",
            job_id=attempt.job.id,
            fence_token=attempt.job.fence_token,
        )
        return _run_of(attempt, Outcome.LOST, error)
    return _run_of(attempt, _outcome_of(outcome), _failure(attempt, outcome, errors))


def _crash(worker: InlineWorker, attempt: Attempt, point: str) -> list[JobRun]:
    failures: dict[Attempt, BaseException | None] = {}
    if point == "handler":
        with _errors_noted() as errors:
            ended = worker.execute_in_vain(attempt)
        failures = {one: _failure(one, outcome, errors) for one, outcome in ended}
    worker.abandon(attempt)
    return [_run_of(one, Outcome.LOST, failures.get(one)) for one in attempt.together]


def _outcome_of(outcome: AttemptOutcome) -> Outcome:
    return outcome.outcome if isinstance(outcome, Ending) else Outcome.COMPLETED


def _failure(
    attempt: Attempt, outcome: AttemptOutcome, errors: Mapping[int, BaseException]
) -> BaseException | None:
    """Return the error by which an attempt has failed; None if it has not."""
    match _outcome_of(outcome):
        case Outcome.FAILED | Outcome.TIMEOUT:
            return errors[attempt.job.id]
        case Outcome.RELEASED if isinstance(errors.get(attempt.job.id), StorageUnavailable):
            return errors[attempt.job.id]
        case Outcome.RELEASED if isinstance(outcome, Ending):
            # Else only what nobody declares is given back.
            return UnknownJob(outcome.error_message)
    return None


def _run_of(attempt: Attempt, outcome: Outcome, error: BaseException | None = None) -> JobRun:
    job = attempt.job
    try:
        arguments = read_arguments(job.payload, job_name=job.job_name, tenant_id=job.tenant_id)
    except AttemptError:
        # The error of the attempt says it.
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
def _errors_noted() -> Iterator[dict[int, BaseException]]:
    """Yield a dict that receives by which error a job has failed: its ending has only the text."""
    errors: dict[int, BaseException] = {}

    def note(*, error: BaseException | None, context: JobContext, **named: Any) -> None:
        if error is not None:
            errors[context.id] = error

    signals.job_finished.connect(note)
    try:
        yield errors
    finally:
        signals.job_finished.disconnect(note)


def _explain(run: JobRun) -> str:
    return (
        f"Raised by attempt {run.attempt} of {run.name}, enqueued with {run.arguments!r}. "
        "run_jobs(raise_errors=False) returns it instead."
    )


def _handler_traceback(error: BaseException) -> TracebackType | None:
    """Return an exception's traceback without the frames between a worker and a handler."""
    trace = error.__traceback__
    while trace is not None and trace.tb_frame.f_code.co_filename.startswith(BETWEEN):
        trace = trace.tb_next
    return trace or error.__traceback__
