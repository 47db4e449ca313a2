"""The methods of ``JobContext`` for steps and waits."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Literal, TypeVar, overload

from asgiref.sync import sync_to_async

from ...parsing import Duration
from ...store.gates.dependencies import EndedParent
from . import waits
from .journal import Journal
from .waits import Message

T = TypeVar("T")


class BaseJobContext:
    """Durable steps. Each has a name that is unique within its job."""

    __slots__ = ()

    def _open_journal(self) -> Journal:
        raise NotImplementedError

    def step(self, name: str, function: Callable[[], T], *, atomic: bool = False) -> T:
        """Call ``function`` and store its result. Later attempts get the result without a call.

        Each finished step gives the job its full ``max_attempts`` again.

        Args:
            name: Unique within the job. Steps are matched by name, never by position.
            function: Takes no arguments. Returns any value that is valid as a job argument.
            atomic: Call it in a transaction on ``database`` that also records the step, so that
                its changes there happen exactly once. Otherwise a crash can repeat the step.

        Raises:
            StepError: The name is used twice, the result can't be stored, the job has 1,000
                steps, or the call is inside a transaction, another step or a chunk.
            LeaseLost: This attempt lost its lease. An atomic step is rolled back.
            Cancel: The job's cancellation was requested, so the step doesn't start.
        """
        result: T = self._open_journal().run(name, function, atomic=atomic)
        return result

    def sleep(self, name: str, duration: Duration) -> None:
        """Free the worker for ``duration``, measured from when the job first got here.

        The attempt ends without being counted. The handler then runs again from the top, skips
        the finished steps, and returns from this call. All waits work this way, and raise the
        errors of ``step``.
        """
        waits.sleep(self._open_journal(), name, duration)

    def receive(self, name: str, *, timeout: Duration | None = None) -> Message:
        """Wait for ``get_job(id).send(name, value)``, without holding a worker.

        The message may be sent before the job gets here. Whether it arrived or the wait timed out
        is decided once: ``send`` returns False after a timeout.
        """
        return waits.receive(self._open_journal(), name, timeout)

    @overload
    def wait_for_job(self, name: str, job_id: int, *, timeout: None = None) -> EndedParent: ...

    @overload
    def wait_for_job(self, name: str, job_id: int, *, timeout: Duration) -> EndedParent | None: ...

    def wait_for_job(
        self, name: str, job_id: int, *, timeout: Duration | None = None
    ) -> EndedParent | None:
        """Wait until another job is completed, dead or cancelled, without holding a worker.

        Enqueue that job in a step that returns its id. Returns its status and result, or None
        after the timeout. A job on another shard is checked once a minute, and counts as
        unfinished while that shard is down.

        Raises:
            StepError: The job doesn't exist, has been deleted, or is in this job's group.
        """
        outcomes = waits.wait_for(self._open_journal(), name, "job", job_id, timeout)
        return None if outcomes is None else outcomes[0]

    @overload
    def wait_for_batch(
        self, name: str, batch_id: int, *, timeout: None = None
    ) -> list[EndedParent]: ...

    @overload
    def wait_for_batch(
        self, name: str, batch_id: int, *, timeout: Duration
    ) -> list[EndedParent] | None: ...

    def wait_for_batch(
        self, name: str, batch_id: int, *, timeout: Duration | None = None
    ) -> list[EndedParent] | None:
        """Like ``wait_for_job``, for all jobs of a batch. They are ordered by id."""
        return waits.wait_for(self._open_journal(), name, "batch", batch_id, timeout)

    @overload
    async def astep(
        self, name: str, function: Callable[[], Awaitable[T]], *, atomic: Literal[False] = False
    ) -> T: ...

    @overload
    async def astep(self, name: str, function: Callable[[], T], *, atomic: bool = False) -> T: ...

    async def astep(self, name: str, function: Callable[[], Any], *, atomic: bool = False) -> Any:
        """Async version of ``step``.

        A synchronous function is called in a thread. If it returns an awaitable, as
        ``lambda: fetch(url)`` does, that is awaited. ``atomic=True`` needs synchronous code.
        """
        return await self._open_journal().arun(name, function, atomic=atomic)

    async def asleep(self, name: str, duration: Duration) -> None:
        """Async version of ``sleep``."""
        await sync_to_async(self.sleep)(name, duration)

    async def areceive(self, name: str, *, timeout: Duration | None = None) -> Message:
        """Async version of ``receive``."""
        return await sync_to_async(self.receive)(name, timeout=timeout)

    @overload
    async def await_for_job(
        self, name: str, job_id: int, *, timeout: None = None
    ) -> EndedParent: ...

    @overload
    async def await_for_job(
        self, name: str, job_id: int, *, timeout: Duration
    ) -> EndedParent | None: ...

    async def await_for_job(
        self, name: str, job_id: int, *, timeout: Duration | None = None
    ) -> EndedParent | None:
        """Async version of ``wait_for_job``."""
        return await sync_to_async(lambda: self.wait_for_job(name, job_id, timeout=timeout))()

    @overload
    async def await_for_batch(
        self, name: str, batch_id: int, *, timeout: None = None
    ) -> list[EndedParent]: ...

    @overload
    async def await_for_batch(
        self, name: str, batch_id: int, *, timeout: Duration
    ) -> list[EndedParent] | None: ...

    async def await_for_batch(
        self, name: str, batch_id: int, *, timeout: Duration | None = None
    ) -> list[EndedParent] | None:
        """Async version of ``wait_for_batch``."""
        return await sync_to_async(lambda: self.wait_for_batch(name, batch_id, timeout=timeout))()
