"""The methods of ``JobContext`` for steps and waits."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Literal, TypeVar, overload

from asgiref.sync import sync_to_async

from ...definitions.retries import BackoffPolicy
from . import calls, order, waits
from .lambdas import binds_lambda

if TYPE_CHECKING:
    from ...store.gates.dependencies import EndedParent
    from .journal import Journal
    from .waits import Deadline, Message

T = TypeVar("T")


class BaseJobContext:
    """Durable steps. Each has a name that is unique within its job."""

    __slots__ = ()

    def _open_journal(self) -> Journal:
        raise NotImplementedError

    def _wait(self, wait: Callable[..., T], name: str, *arguments: Any) -> T:
        journal = self._open_journal()
        return journal.call(name, partial(wait, journal, name, *arguments))

    async def _await(self, wait: Callable[..., T], name: str, *arguments: Any) -> T:
        journal = self._open_journal()
        call = partial(sync_to_async(wait), journal, name, *arguments)
        return await journal.acall(name, call, is_wait=True)

    def step(
        self,
        name: str,
        function: Callable[[], T],
        *,
        atomic: bool = False,
        max_attempts: int | None = None,
        backoff: BackoffPolicy | None = None,
    ) -> T:
        """Call ``function`` and store its result. Later attempts get the result without a call.

        Each finished step gives the job its full ``max_attempts`` again. If the handler catches
        the function's exception and goes on, later attempts get that exception without a call.

        Args:
            name: Unique within the job. Steps are matched by name.
            function: Takes no arguments. Returns any value that is valid as a job argument.
            atomic: Call it in a transaction on ``database`` that also records the step, so that
                its changes there happen exactly once. Otherwise a crash can repeat the step.
            max_attempts: Try the function this often, and raise only its final exception. The
                job's ``retry_on`` and ``discard_on`` apply. Uncaught, it makes the job dead. Only
                errors count, not crashes or timeouts. But 1 means at most once: the job is dead
                if a step that isn't atomic was interrupted.
            backoff: How long the job is suspended between those tries. Defaults to the job's.

        Raises:
            StepError: The name is used twice, the result can't be stored, the job has 1,000
                steps, or the call is inside a transaction, another step or a chunk.
            StepOrderError: The step is new, but the job has stored a later one. The handler can't
                catch this.
            LeaseLost: This attempt lost its lease. An atomic step is rolled back.
            Cancel: The job's cancellation was requested, so the step doesn't start.
        """
        call = calls.Call(self._open_journal(), name, function, atomic, max_attempts, backoff)
        result: T = call.journal.call(name, call.run)
        return result

    def patched(self, name: str) -> bool:
        """Return False if the job was already past this point when the code began to ask.

        Put a new or renamed step under ``if context.patched(name)``, and the old code under
        ``else``. The first answer is stored, so each later call with this name gets the same. You
        can delete the call once no job needs the old code. If the handler resumes from a
        checkpoint, first call this before its loop.

        Args:
            name: Identifies the change. A step may have the same name.
        """
        return order.answer_patch(self._open_journal(), name)

    def sleep(self, name: str, duration: Deadline) -> None:
        """Free the worker for ``duration`` after the job first got here, or until a datetime.

        The attempt ends without being counted. The handler then runs again from the top, skips
        the finished steps, and returns from this call. All waits work this way, and raise the
        errors of ``step``.
        """
        self._wait(waits.sleep, name, duration)

    def receive(
        self, name: str, *, on: str | Sequence[str] | None = None, timeout: Deadline | None = None
    ) -> Message:
        """Wait for ``get_job(id).send(name, value)``, without holding a worker.

        The message may be sent before the job gets here. Whether it arrived or the wait timed out
        is decided once: ``send`` returns False after a timeout.

        Args:
            on: Take the oldest unread message with this name, or with one of these names. Several
                waits can then share a name, and a late message is kept for the next one.
            timeout: A duration or a datetime.
        """
        return self._wait(waits.receive, name, on, timeout)

    @overload
    def wait_for_job(self, name: str, job_id: int, *, timeout: None = None) -> EndedParent: ...

    @overload
    def wait_for_job(self, name: str, job_id: int, *, timeout: Deadline) -> EndedParent | None: ...

    def wait_for_job(
        self, name: str, job_id: int, *, timeout: Deadline | None = None
    ) -> EndedParent | None:
        """Wait until another job is completed, dead or cancelled, without holding a worker.

        Enqueue that job in a step that returns its id. Returns its status and result, or None
        after the timeout. A job on another shard is checked once a minute, and counts as
        unfinished while that shard is down. If it is superseded, the new job takes its place.

        Reading the ``result`` raises if that job is dead, cancelled or erased, so check
        ``has_result`` first.

        Raises:
            StepError: The job doesn't exist, has been deleted, or is in this job's group.
        """
        outcomes = self._wait(waits.wait_for, name, "job", job_id, timeout)
        return None if outcomes is None else outcomes[0]

    @overload
    def wait_for_batch(
        self, name: str, batch_id: int, *, timeout: None = None
    ) -> list[EndedParent]: ...

    @overload
    def wait_for_batch(
        self, name: str, batch_id: int, *, timeout: Deadline
    ) -> list[EndedParent] | None: ...

    def wait_for_batch(
        self, name: str, batch_id: int, *, timeout: Deadline | None = None
    ) -> list[EndedParent] | None:
        """Like ``wait_for_job``, for all jobs of a batch. They are ordered by id."""
        return self._wait(waits.wait_for, name, "batch", batch_id, timeout)

    @overload
    async def astep(
        self,
        name: str,
        function: Callable[[], Awaitable[T]],
        *,
        atomic: Literal[False] = False,
        max_attempts: int | None = None,
        backoff: BackoffPolicy | None = None,
    ) -> T: ...

    @overload
    async def astep(
        self,
        name: str,
        function: Callable[[], T],
        *,
        atomic: bool = False,
        max_attempts: int | None = None,
        backoff: BackoffPolicy | None = None,
    ) -> T: ...

    @binds_lambda
    async def astep(
        self,
        name: str,
        function: Callable[[], Any],
        *,
        atomic: bool = False,
        max_attempts: int | None = None,
        backoff: BackoffPolicy | None = None,
    ) -> Any:
        """Async version of ``step``.

        A synchronous function is called in a thread. If it returns an awaitable, as
        ``lambda: fetch(url)`` does, that is awaited. ``atomic=True`` needs synchronous code.

        A lambda gets the values that its variables have now, so you can start parallel steps in a
        loop. Only a variable that a function assigns with ``nonlocal`` stays shared.
        """
        call = calls.Call(self._open_journal(), name, function, atomic, max_attempts, backoff)
        return await call.journal.acall(name, call.arun)

    async def apatched(self, name: str) -> bool:
        """Async version of ``patched``."""
        journal = self._open_journal()
        answer = partial(sync_to_async(order.answer_patch), journal, name)
        return await journal.acall_at_once(answer)

    async def asleep(self, name: str, duration: Deadline) -> None:
        """Async version of ``sleep``."""
        await self._await(waits.sleep, name, duration)

    async def areceive(
        self, name: str, *, on: str | Sequence[str] | None = None, timeout: Deadline | None = None
    ) -> Message:
        """Async version of ``receive``."""
        return await self._await(waits.receive, name, on, timeout)

    @overload
    async def await_for_job(
        self, name: str, job_id: int, *, timeout: None = None
    ) -> EndedParent: ...

    @overload
    async def await_for_job(
        self, name: str, job_id: int, *, timeout: Deadline
    ) -> EndedParent | None: ...

    async def await_for_job(
        self, name: str, job_id: int, *, timeout: Deadline | None = None
    ) -> EndedParent | None:
        """Async version of ``wait_for_job``."""
        outcomes = await self._await(waits.wait_for, name, "job", job_id, timeout)
        return None if outcomes is None else outcomes[0]

    @overload
    async def await_for_batch(
        self, name: str, batch_id: int, *, timeout: None = None
    ) -> list[EndedParent]: ...

    @overload
    async def await_for_batch(
        self, name: str, batch_id: int, *, timeout: Deadline
    ) -> list[EndedParent] | None: ...

    async def await_for_batch(
        self, name: str, batch_id: int, *, timeout: Deadline | None = None
    ) -> list[EndedParent] | None:
        """Async version of ``wait_for_batch``."""
        return await self._await(waits.wait_for, name, "batch", batch_id, timeout)
