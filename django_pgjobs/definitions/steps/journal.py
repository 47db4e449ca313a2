"""The journal: the steps that a job has recorded, as one attempt reads and extends them.

A handler always runs from the top. A step that is in the journal returns its stored result, and
any other step runs and is added. Each write checks the attempt's fencing token.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from contextvars import ContextVar
from dataclasses import replace
from datetime import timedelta
from functools import partial
from inspect import isawaitable, iscoroutine, iscoroutinefunction
from typing import TYPE_CHECKING, Any, Final, NoReturn, TypeVar

from asgiref.sync import sync_to_async
from django.db import Error, connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper

from ...exceptions import InvalidPayload, LeaseLost, StepError
from ...outcomes import Cancel, Suspended, suspension_in
from ...parsing import short_repr
from ...store.cursors import take_cursor
from ...store.handlers import unless_changed
from ...store.outages import is_unavailable
from ...store.steps import Step, read_steps, reset_attempts, save_step
from ..attempts.persistence import outlast_outage
from ..attempts.transactions import HandlerTransaction
from .values import Owner, encode_limited, is_encrypted, name_problem

if TYPE_CHECKING:
    from ..attempts.context import JobContext

T = TypeVar("T")

#: Every attempt reads all steps, so their number is limited.
MAX_STEPS: Final = 1_000

#: Tries to update a job whose row is locked (by a heartbeat, say), and the seconds between them.
_TRIES: Final = 20
_PAUSE: Final = 0.01

#: The name of the step whose function is running.
_enclosing: Final = ContextVar[str | None]("pgjobs_step", default=None)


class Journal:
    """The steps of one attempt.

    Args:
        last_step: suspend the attempt as soon as this step is recorded. Tests simulate a crash so.
    """

    def __init__(self, context: JobContext, last_step: str | None = None) -> None:
        self.job_id, self.fence_token = context.id, context._fence_token
        self._context = context
        self._last_step = last_step
        self._owner = Owner(context.id, context.tenant_id)
        self._steps: dict[str, Step] = {}
        # A first claim has nothing to read.
        self._is_current = context.claims == 1
        self._last_position = 0
        self._used: set[str] = set()
        self._cancel_requested = self.has_reached_last_step = False
        self._suspension: Suspended | None = None

    @property
    def connection(self) -> BaseDatabaseWrapper:
        """This thread's connection to the job's database."""
        return connections[self._context.database]

    def run(self, name: str, function: Callable[[], Any], *, atomic: bool) -> Any:
        """Return a step's result. Call its function unless the step has already finished."""
        _check_function(name, function)
        step = self.enter(name, "step")
        if step.result is None:
            started = time.perf_counter()
            with self.finishing(step):
                if atomic:
                    step = self._run_atomically(step, function, started)
                else:
                    step = self.finish(step, _result_of(name, function), started)
        return self.read(step)

    async def arun(self, name: str, function: Callable[[], Any], *, atomic: bool) -> Any:
        """Like ``run``, for a function that may return an awaitable."""
        if atomic:
            return await sync_to_async(self.run)(name, function, atomic=True)
        _check_function(name, function)
        step = await sync_to_async(self.enter)(name, "step")
        if step.result is None:
            started = time.perf_counter()
            with self.finishing(step):
                with _inside(name):
                    is_async = iscoroutinefunction(function)
                    # Only the call tells whether a lambda blocks or returns a coroutine.
                    value = function() if is_async else await sync_to_async(_call)(function)
                    if isawaitable(value):
                        value = await value
                step = await sync_to_async(self.finish)(step, _encode(name, value), started)
        return self.read(step)

    def enter(self, name: str, kind: str, awaited_id: int | None = None) -> Step:
        """Return the stored step with this name, or a new one. The name counts as used."""
        self._check_call(name)
        if not self._is_current:
            self.persist(self._load)
        step = self._steps.get(name) or self._new_step(name, kind, awaited_id)
        if step.kind != kind:
            raise StepError(
                f"Job {self.job_id} has recorded {name!r} as a {step.kind!r} step, but the code "
                f"now uses it as a {kind!r} step. Give the new step another name."
            )
        if step.awaited_id != awaited_id:
            raise StepError(
                f"Step {name!r} began to wait for {kind} {step.awaited_id}, but now got "
                f"{awaited_id}. Enqueue in a step that returns the id, so that it happens once."
            )
        if step.result is None and (self._cancel_requested or self._context.is_cancelled):
            raise Cancel(f"The job was cancelled before step {name!r}.")
        self._used.add(name)
        return step

    @contextmanager
    def finishing(self, step: Step) -> Iterator[None]:
        """Let the handler try a step again if the block fails."""
        try:
            yield
        except BaseException:
            self._used.discard(step.name)
            # It may have been committed anyway, as when an on_commit hook raises.
            self._is_current = False
            raise

    def finish(
        self, step: Step, text: str, started: float | None = None, *, is_sealed: bool = False
    ) -> Step:
        """Record and return a finished step. ``text`` is its encoded, or encrypted, result."""
        step = replace(step, result=text) if is_sealed else self._with_result(step, text)
        save = partial(self._save, step, started)
        try:
            self.persist(save)
        except Error as error:
            if is_unavailable(error):
                # The handler can't go on without its session's state, but the step is done.
                self.connection.close()
                self.persist(save)
            raise
        return self._note(step)

    def persist(self, query: Callable[[], T]) -> T:
        """Run a query that is safe to repeat, waiting for the end of an outage if necessary."""
        return outlast_outage(self._context, query)

    def read(self, step: Step) -> Any:
        """Return the result of a finished step."""
        return self._owner.read(step.name, step.result or "null")

    def unseal(self, name: str, stored: str) -> Any:
        """Return a stored value of this job as parsed JSON."""
        return self._owner.unseal(name, stored)

    def suspend(self, name: str, delay: timedelta) -> NoReturn:
        """End the attempt, to continue after ``delay`` at the latest."""
        self._suspension = Suspended(name, delay)
        raise self._suspension

    def check_not_suspended(self) -> None:
        """Raise if the handler goes on although the attempt was suspended."""
        if self._suspension is None:
            return
        if suspension_in(sys.exception()) is not None:
            # A step in a finally block must run when the job leaves the block for good.
            raise self._suspension
        raise StepError(
            f"Job {self.job_id} was suspended at {self._suspension.step!r}, but its handler went "
            "on. Don't catch BaseException or use a bare except around a wait without raising "
            "the exception again, and don't run waits concurrently."
        )

    def lost(self) -> LeaseLost:
        """Return the error for a write that the fencing check has rejected."""
        return LeaseLost(
            f"The lease of job {self.job_id} was lost, so this attempt can no longer record "
            "steps. The next attempt continues after the last recorded step.",
            job_id=self.job_id,
            fence_token=self.fence_token,
        )

    def _check_call(self, name: str) -> None:
        self.check_not_suspended()
        if problem := name_problem(name):
            raise StepError(problem)
        if (outer := _enclosing.get()) is not None:
            raise StepError(
                f"Step {name!r} is inside step {outer!r}, which later attempts skip. Call it from "
                "the handler instead."
            )
        if name in self._used:
            raise StepError(
                f"Job {self.job_id} uses the step name {name!r} twice. In a loop, put an id or a "
                "counter in the name."
            )
        if self.connection.in_atomic_block:
            raise StepError(
                f"Step {name!r} is inside a transaction, whose rollback would undo its record. "
                "Instead of @job(atomic=True) or transaction.atomic(), use step(…, atomic=True)."
            )

    def _load(self) -> None:
        # This waits for a step that an earlier attempt is committing, and rejects its later ones.
        if not take_cursor(self.connection, self.job_id, self.fence_token):
            raise self.lost()
        self._steps = {step.name: step for step in read_steps(self.connection, self.job_id)}
        positions = (step.position for step in self._steps.values())
        self._last_position = max([self._last_position, *positions])
        self._is_current = True

    def _new_step(self, name: str, kind: str, awaited_id: int | None) -> Step:
        if len(self._steps) >= MAX_STEPS:
            raise StepError(
                f"Job {self.job_id} can't add step {name!r}, because it already has {MAX_STEPS} "
                "steps. For a long loop, use context.save_cursor() or enqueue a batch."
            )
        self._last_position += 1
        return Step(name, kind, self._last_position, awaited_id)

    def _run_atomically(self, step: Step, function: Callable[[], Any], started: float) -> Step:
        self.persist(self.connection.ensure_connection)
        own, session = HandlerTransaction(self._context), self.connection.connection
        try:
            with own.open():
                step = self._with_result(step, _result_of(step.name, function))
                own.begin_record()
                self._save(step, started)
        except Error as error:
            if own.may_repeat_after(error):
                self.suspend(step.name, timedelta(0))
            # The handler can't go on without the state that it gave its session.
            had_state = session is getattr(self.connection, "pgjobs_changed_session", None)
            if had_state or not (own.is_recording and is_unavailable(error)):
                raise
            # Only the response to the commit may have been lost.
            self.persist(self._load)
            if step.name not in self._steps:
                raise
        return self._note(step)

    def _with_result(self, step: Step, text: str) -> Step:
        is_secret = is_encrypted(self._context.name)
        return replace(step, result=self._owner.seal(step.name, text) if is_secret else text)

    def _save(self, step: Step, started: float | None) -> None:
        connection = self.connection
        duration = timedelta(seconds=0 if started is None else time.perf_counter() - started)
        # After a failure, the step and the reset of the attempts must survive a crash together.
        needs_transaction = self._context.attempt > 1 and not connection.in_atomic_block
        with transaction.atomic(using=connection.alias) if needs_transaction else nullcontext():
            saved = save_step(connection, self.job_id, self.fence_token, step, duration)
            if saved is None:
                raise self.lost()
            self._cancel_requested = saved.cancel_requested
            if saved.has_failures:
                with unless_changed(connection):
                    self._reset_attempts()
                    return
                reset = partial(self.persist, self._reset_attempts)
                transaction.on_commit(reset, using=connection.alias)

    def _reset_attempts(self) -> None:
        # This transaction holds other locks, so it must not wait. Else the next step tries again.
        for _ in range(_TRIES):
            if reset_attempts(self.connection, self.job_id, self.fence_token):
                return
            time.sleep(_PAUSE)

    def _note(self, step: Step) -> Step:
        self._steps[step.name] = step
        self._context.attempt = 1
        if step.name == self._last_step:
            self.has_reached_last_step = True
            self.suspend(step.name, timedelta(0))
        return step


@contextmanager
def _inside(name: str) -> Iterator[None]:
    token = _enclosing.set(name)
    try:
        yield
    finally:
        _enclosing.reset(token)


def _result_of(name: str, function: Callable[[], Any]) -> str:
    with _inside(name):
        return _encode(name, function())


def _call(function: Callable[[], Any]) -> Any:
    return function()


def _check_function(name: str, function: object) -> None:
    if not callable(function):
        _discard(function)
        raise StepError(
            f"Step {short_repr(name)} takes a function, not a {type(function).__name__}. Pass "
            "`lambda: f(x)` instead of `f(x)`, which runs in every attempt."
        )


def _encode(name: str, value: Any) -> str:
    if isawaitable(value):
        _discard(value)
        raise StepError(
            f"The function of step {name!r} is async. Use `await context.astep()`, and no "
            "atomic=True: async code has no transactions."
        )
    try:
        return encode_limited(value, "result")
    except InvalidPayload as error:
        raise StepError(f"Step {name!r} can't be recorded. {error}") from error


def _discard(value: object) -> None:
    """Prevent the warning about a coroutine that was never awaited."""
    if iscoroutine(value):
        value.close()
