"""The methods of ``EnqueuedJob`` that read and follow a job's output.

To *follow* a job is to poll for the text that its handler writes, until the job finishes. A
``_Follower`` does that for one client. A *reader* is a job's id with a position in its output.

``follow_output`` polls on the caller's own connection. Async followers and those in web requests
use it only for their first read, which finds the job's shard. After that, one *poller* thread for
each database reads for all of them, so that they don't each hold a connection.
"""

from __future__ import annotations

import os
import threading
from asyncio import wrap_future
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from concurrent.futures import Future
from contextvars import Context
from dataclasses import replace
from math import inf
from time import monotonic, sleep
from typing import Final

from asgiref.sync import sync_to_async
from django.db import Error, connections

from ...conf import get_settings
from ...exceptions import ShardUnavailable
from ...handler.context import running_job
from ...handler.encryption import DECRYPTION_ERRORS
from ...handler.persistence import is_in_transaction
from ...parsing import Duration
from ...shards import on_shard
from ...store.connections.outages import find_failed_connection, is_unavailable
from ...store.execute import JobId
from ..guards.mistakes import sync_only
from ..guards.row_security import find_tenant_settings, reading_as
from .output import JobOutput, Reader, find_output, parse_position
from .polling import check_may_wait, deadline_after, read_job

#: Seconds after which a follower yields even without news. A web server only notices that its
#: client has gone when it has something to send.
_YIELD_AT_LEAST_EVERY: Final = 15.0

#: Seconds between the reads of a sync follower during an outage.
_RECONNECT_EVERY: Final = 1.0


#: Seconds between the reads of a follower.
POLL_EVERY: Final = 0.1

#: The readers that wait for a poll, by the future that gets each one's result.
_Readers = dict[Future[JobOutput | None], Reader]

#: Readers by their ``app.tenant_id``. Under row-level security, a query sees only one tenant.
_ByTenant = dict[str | None, _Readers]

#: The readers that wait for the next poll, by process id and database alias. An entry exists while
#: its poller thread runs. The process id keeps a forked child from using its parent's.
_waiting_readers: Final[dict[tuple[int, str], _ByTenant]] = {}
_lock: Final = threading.Lock()


class BaseEnqueuedJob:
    """The part of a handle that reads what the handler writes with ``context.write()``."""

    __slots__ = ()

    id: JobId

    @sync_only("aread_output")
    def read_output(self, after: str | None = None) -> JobOutput:
        """Read what the handler has written with ``context.write()``.

        Args:
            after: the ``position`` of an earlier read. Defaults to the beginning.

        Raises:
            JobNotFound: as for ``refresh``.
        """
        _alias, output = _read_from_any_shard((self.id, parse_position(after)), tenants={})
        return output

    async def aread_output(self, after: str | None = None) -> JobOutput:
        """Call ``read_output`` from async code."""
        return await sync_to_async(self.read_output)(after)

    def follow_output(
        self, after: str | None = None, *, timeout: Duration = inf
    ) -> Iterator[JobOutput]:
        """Yield the output so far, then each change of text or status, until the job finishes.

        After 15 seconds without a change, it yields an empty text, to keep the stream alive.
        Once it has begun, it also waits through a database outage. Under row-level security, it
        keeps the tenant that is set when you call it.

        Args:
            after: as for ``read_output``.
            timeout: stop after this long, even if the job isn't finished.

        Raises:
            TransactionManagementError: as for ``wait``.
            JobNotFound: as for ``refresh``.
        """
        tenants = find_tenant_settings()

        def follow() -> Iterator[JobOutput]:
            follower = _Follower(self.id, after, timeout, tenants, self._invalidate)
            yield from follower.advance(follower.read())
            while not follower.is_done:
                sleep(POLL_EVERY)
                yield from follower.advance(follower.read())

        return follow()

    def afollow_output(
        self, after: str | None = None, *, timeout: Duration = inf
    ) -> AsyncIterator[JobOutput]:
        """Like ``follow_output``, with one database connection for all followers in the process.

        It first closes the request's idle connections, as the end of a request would.
        """
        tenants = find_tenant_settings()

        async def follow() -> AsyncIterator[JobOutput]:
            follower = _Follower(self.id, after, timeout, tenants, self._invalidate)
            while not follower.is_done:
                for output in follower.advance(await follower.aread_through_poller()):
                    yield output

        return follow()

    def _invalidate(self) -> None:
        raise NotImplementedError


def follow_in_request(job_id: int, after: str | None, timeout: Duration) -> Iterator[JobOutput]:
    """Like ``afollow_output``, for a thread of a web server."""
    follower = _Follower(job_id, after, timeout, find_tenant_settings(), on_finish=lambda: None)

    def follow() -> Iterator[JobOutput]:
        while not follower.is_done:
            yield from follower.advance(follower.read_through_poller())

    return follow()


def is_outage(error: Exception) -> bool:
    """Return whether a read has failed because the job's database is unreachable."""
    return isinstance(error, ShardUnavailable) or is_unavailable(error)


class _Follower:
    """One client's position in a job's output, and the ways to read what follows it.

    The client calls one of the ``read`` methods and passes the result to ``advance``, until
    ``is_done``. ``tenants`` has its ``app.tenant_id`` on each shard, for row-level security.
    """

    def __init__(
        self,
        job_id: int,
        after: str | None,
        timeout: Duration,
        tenants: Mapping[str, str],
        on_finish: Callable[[], None],
    ) -> None:
        self._tenants = tenants
        self._on_finish = on_finish
        self._id = job_id
        self._position = parse_position(after)
        self._ends_at = deadline_after(timeout)
        self._keepalive_at = -inf
        self._alias: str | None = None
        self._last: JobOutput | None = None
        self.is_done = False

    def advance(self, output: JobOutput) -> list[JobOutput]:
        """Advance the position past ``output``. Return ``[output]`` if it should be yielded."""
        before = self._position
        self._position = parse_position(output.position)
        has_new_status = self._last is not None and self._last.status != output.status
        self._last = output
        self.is_done = output.is_finished or monotonic() >= self._ends_at
        if output.is_finished:
            self._on_finish()
        # is_cut: the output has exceeded its size limit. is_restart: the job has started over, so
        # the text replaces what the client has.
        was_just_cut = output.is_cut and not before.is_cut
        has_new_text = output.text or output.is_restart or was_just_cut
        has_changed = has_new_text or has_new_status or output.is_finished
        if not has_changed and monotonic() < self._keepalive_at:
            return []
        self._keepalive_at = monotonic() + _YIELD_AT_LEAST_EVERY
        return [output]

    def read(self) -> JobOutput:
        """Read on the caller's own connection. During an outage, return an empty read."""
        try:
            self._alias, output = _read_from_any_shard((self._id, self._position), self._tenants)
        except (Error, ShardUnavailable) as error:
            unchanged = self._ignore_outage(error)
            if broken := find_failed_connection(error):
                broken.close()
            sleep(_RECONNECT_EVERY)
            return unchanged
        if not output.is_finished:
            check_may_wait(self._id, self._alias)
        return output

    def read_through_poller(self) -> JobOutput:
        """Read through the poller, or directly if the shard is unknown or it lacks the job."""
        polled = None
        if self._alias is not None:
            try:
                polled = self._join_poll(self._alias).result()
            except Error as error:
                return self._ignore_outage(error)
        return polled or self._read_and_disconnect()

    async def aread_through_poller(self) -> JobOutput:
        """Like ``read_through_poller``, for async code."""
        polled = None
        if self._alias is not None:
            try:
                polled = await wrap_future(self._join_poll(self._alias))
            except Error as error:
                return self._ignore_outage(error)
        # Fall back to the caller's connection, which finds the job's shard, and can see a test's
        # transaction.
        return polled or await sync_to_async(self._read_and_disconnect)()

    def _join_poll(self, alias: str) -> Future[JobOutput | None]:
        return join_next_poll(alias, (self._id, self._position), self._tenants.get(alias))

    def _ignore_outage(self, error: Exception) -> JobOutput:
        """Return an empty read after an outage, and raise any other error.

        The stream must stay open, because a browser gives up if its reconnect fails.
        """
        if self._last and is_outage(error):
            return replace(self._last, text="", is_restart=False)
        raise error

    def _read_and_disconnect(self) -> JobOutput:
        try:
            return self.read()
        finally:
            # Under ASGI, Django would keep the connections open until the response ends. A worker
            # manages its own connections.
            for connection in connections.all(initialized_only=True):
                if not (running_job() or is_in_transaction(connection)):
                    connection.close()


def _read_from_any_shard(reader: Reader, tenants: Mapping[str, str]) -> tuple[str, JobOutput]:
    """Return the alias of the shard that has the job, and the reader's new output."""

    def find() -> tuple[str, JobOutput] | None:
        alias = get_settings().database
        with reading_as(tenants.get(alias), alias):
            (output,) = find_output([reader])
        return None if output is None else (alias, output)

    job_id, _position = reader
    return read_job(job_id, find)


# Output poller: one thread and one connection for all async readers of a database.


def join_next_poll(alias: str, reader: Reader, tenant: str | None) -> Future[JobOutput | None]:
    """Return the future result of ``find_output`` for a reader with this tenant setting."""
    key = (os.getpid(), alias)
    future = Future[JobOutput | None]()
    with _lock:
        if key not in _waiting_readers:
            # A thread may inherit context variables, which belong to one web request.
            run = Context().run
            threading.Thread(
                target=run, args=(_run_poller, key), name="pgjobs-output", daemon=True
            ).start()
        _waiting_readers.setdefault(key, {}).setdefault(tenant, {})[future] = reader
    return future


def _run_poller(key: tuple[int, str]) -> None:
    """Answer the waiting readers at each interval, and exit when an interval has had none."""
    _pid, alias = key
    while by_tenant := _take_waiting_readers(key):
        for tenant, readers in by_tenant.items():
            uncancelled = {
                future: readers[future]
                for future in readers
                if future.set_running_or_notify_cancel()
            }
            _answer(alias, uncancelled, tenant)
    connections.close_all()


def _take_waiting_readers(key: tuple[int, str]) -> _ByTenant:
    """Wait for one interval, and take its readers. If there are none, unregister the poller."""
    sleep(POLL_EVERY)
    with _lock:
        if by_tenant := _waiting_readers.pop(key):
            _waiting_readers[key] = {}
        return by_tenant


def _answer(alias: str, readers: _Readers, tenant: str | None) -> None:
    """Read the output for all readers of one tenant at once, and resolve their futures."""
    try:
        with on_shard(alias), reading_as(tenant, alias):
            outputs = find_output(list(readers.values()))
    except DECRYPTION_ERRORS as error:
        # Read again for each reader alone, so that only those of the unreadable job get the error.
        for future, reader in readers.items():
            if len(readers) == 1:
                future.set_exception(error)
            else:
                _answer(alias, {future: reader}, tenant)
    except BaseException as error:  # otherwise the readers would wait forever
        for future in readers:
            future.set_exception(error)
        connections.close_all()
    else:
        for future, output in zip(readers, outputs, strict=True):
            future.set_result(output)
