"""Wall-clock deadlines for sending events, so that a chunk ends before its job's timeout.

The timeout of a client library limits each read or each try, but not their sum, nor a DNS lookup.

One handler call sends a chunk of events, each of which is a job. A *target* is the system that
receives them. An event's *outcome* here is None if the target has accepted it, or else the error.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Generator, Iterator, Sequence
from contextlib import asynccontextmanager, closing, contextmanager
from contextvars import ContextVar, copy_context
from dataclasses import dataclass
from datetime import timedelta
from queue import Empty, SimpleQueue
from time import monotonic
from typing import Final

from ..handler.chunks import ChunkedJob
from ..outcomes import ERRORS_AND_OUTCOMES, Postponed, Snooze
from ..parsing import Duration, parse_duration
from .events import Event

#: The timeout of the jobs that deliver events.
JOB_TIMEOUT: Final = timedelta(minutes=2)

#: The default ``TIMEOUT`` of a target.
DEFAULT_SECONDS: Final = 15

#: In seconds: the longest ``TIMEOUT``, and how long a chunk may spend sending. Both leave a margin
#: below JOB_TIMEOUT.
_LONGEST_SECONDS: Final = 100
_CHUNK_SECONDS: Final = 110


@dataclass(frozen=True, slots=True)
class _Chunk:
    jobs: dict[str, ChunkedJob]
    ends_at: float


_chunk: Final[ContextVar[_Chunk | None]] = ContextVar("pgjobs_outbox_chunk", default=None)


@contextmanager
def delivering(jobs: Sequence[ChunkedJob]) -> Iterator[None]:
    """Tell ``has_time_for`` and ``note_accepted`` which chunk is being delivered."""
    jobs_by_id = {str(job.id): job for job in jobs}
    token = _chunk.set(_Chunk(jobs_by_id, monotonic() + _CHUNK_SECONDS))
    try:
        yield
    finally:
        _chunk.reset(token)


def has_time_for(seconds: float) -> bool:
    """Return whether a call that may take this long would end before the job's timeout."""
    chunk = _chunk.get()
    return chunk is None or monotonic() + seconds <= chunk.ends_at


def out_of_time_outcome() -> Snooze:
    """Return the outcome of an event that there was no time to send. Its attempt doesn't count."""
    return Postponed(0, TimeoutError("The chunk had no time left to send this event."))


def note_accepted(event: Event) -> None:
    """Complete an event's job now, so that it isn't sent again if its chunk is interrupted."""
    chunk = _chunk.get()
    if chunk is not None and event.id in chunk.jobs:
        chunk.jobs[event.id].complete()


def parse_timeout(timeout: Duration | None) -> float:
    """Return the seconds to wait for a ``TIMEOUT`` option. Raises ValueError if it is invalid."""
    if timeout is None:
        return _LONGEST_SECONDS
    if isinstance(timeout, str | timedelta):
        timeout = parse_duration(timeout or DEFAULT_SECONDS).total_seconds()
    if isinstance(timeout, bool) or not isinstance(timeout, (int, float)) or not timeout > 0:
        raise ValueError(f"TIMEOUT must be a positive number of seconds, not {timeout!r}.")
    return min(timeout, _LONGEST_SECONDS)


def timed_out(seconds: float) -> TimeoutError:
    """Return the error of an event that missed its deadline."""
    return TimeoutError(f"The target did not respond within its TIMEOUT of {seconds:g} seconds.")


def start_thread(function: Callable[[], None]) -> None:
    """Call a function in a thread that can be abandoned: it doesn't keep the process alive."""
    run = copy_context().run
    threading.Thread(target=run, args=(function,), name="pgjobs-outbox", daemon=True).start()


def send_in_turn(
    outcomes: Generator[BaseException | None, None, None], count: int, seconds: float
) -> list[BaseException | None]:
    """Return the ``count`` outcomes of a generator, waiting at most ``seconds`` for each.

    The generator runs in a thread. If it raises or is late, the remaining events fail too, because
    each would wait as long.
    """
    ready: SimpleQueue[BaseException | None] = SimpleQueue()
    caller_has_left = threading.Event()

    def run() -> None:
        with closing(outcomes):
            try:
                for outcome in outcomes:
                    ready.put(outcome)
                    if caller_has_left.is_set():
                        return
            except ERRORS_AND_OUTCOMES as error:
                for _ in range(count):
                    ready.put(error)

    errors: list[BaseException | None] = []
    start_thread(run)
    try:
        while len(errors) < count:
            errors.append(ready.get(timeout=seconds))
    except Empty:
        errors += [timed_out(seconds)] * (count - len(errors))
    finally:
        caller_has_left.set()
    return errors


@asynccontextmanager
async def deadline(seconds: float) -> AsyncIterator[None]:
    """Like ``asyncio.timeout``, with an error that has a message."""
    try:
        async with asyncio.timeout(seconds):
            yield
    except TimeoutError as error:
        raise timed_out(seconds) from error


async def send_concurrently(
    send: Callable[[Event], Awaitable[None]], events: Sequence[Event], seconds: float
) -> list[BaseException | None]:
    """Send all events at once, and return their outcomes after at most ``seconds``."""

    async def send_one(event: Event) -> None:
        async with deadline(seconds):
            await send(event)
        note_accepted(event)

    return await asyncio.gather(*map(send_one, events), return_exceptions=True)
