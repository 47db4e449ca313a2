"""Everything that we use of psycopg and that it doesn't document.

psycopg does its I/O in generators (``gen``), which yield the socket event that they wait for, and
which ``Connection.wait`` drives. The constants at the end are the assumptions behind these
functions. Each has a *probe* that tests it without a server.
"""

from __future__ import annotations

import select
from collections.abc import Callable, Generator
from functools import cache
from inspect import signature
from math import inf
from time import monotonic
from typing import Any, Final, TypeVar

import psycopg
from psycopg.adapt import AdaptersMap, PyFormat, Transformer
from psycopg.pq import ConnStatus, DiagnosticField, ExecStatus
from psycopg.pq.abc import PGconn, PGresult

from . import Assumption

Answer = TypeVar("Answer")


def take_libpq(connection: psycopg.Connection[Any]) -> PGconn:
    """Take the libpq session out of a connection. The connection and its cursors become closed."""
    libpq, connection.pgconn = connection.pgconn, _closed_libpq()
    return libpq


@cache
def _closed_libpq() -> PGconn:
    """Return a closed libpq session, as a placeholder for connections that have none."""
    # libpq rejects this connection string before it opens a socket.
    libpq = psycopg.pq.PGconn.connect_start(b"invalid")
    libpq.finish()
    return libpq


def move_to_new_connection(
    used: psycopg.Connection[Any], adapters: AdaptersMap
) -> psycopg.Connection[Any]:
    """Move a session to a new connection that has these type adapters. Needs ``REUSE``."""
    connection = psycopg.Connection(take_libpq(used))
    connection._adapters = adapters
    return connection


def is_pooled(connection: psycopg.Connection[Any]) -> bool:
    """Return whether a connection belongs to a pool. Django relies on the same attribute."""
    return bool(getattr(connection, "_pool", None))


def forget_parameters(cursor: psycopg.Cursor[Any]) -> None:
    """Make an open cursor drop the values of its last statement. Needs ``KEPT_CURSORS``."""
    cursor._query = None


def wait_cooperatively() -> None:
    """Make psycopg wait through the ``select`` module instead of in C, where no greenlet can run.

    It does so by itself only for gevent, and only if it is imported after the patches.
    """
    waiting = psycopg.waiting
    # eventlet removes poll().
    waiting.wait = waiting.wait_poll if hasattr(select, "poll") else waiting.wait_select


class TimedConnection(psycopg.Connection[Any]):
    """A connection that is closed after ``response_timeout`` seconds without a response."""

    response_timeout: float
    #: Seconds that the fastest response has taken, which is close to the network's latency.
    round_trip = 0.0

    def wait(self, gen: Generator[Any, Any, Answer], *args: Any, **options: Any) -> Answer:
        """As in psycopg, with a timeout.

        Raises:
            psycopg.OperationalError: the server did not respond in time.
        """
        started = monotonic()
        answer = super().wait(
            with_response_timeout(self, gen, self.response_timeout), *args, **options
        )
        self.round_trip = min(self.round_trip or inf, monotonic() - started)
        return answer


def with_response_timeout(
    connection: psycopg.Connection[Any],
    gen: Generator[Any, Any, Answer],
    seconds: float,
    is_lost: Callable[[], bool] = lambda: True,
) -> Generator[Any, Any, Answer]:
    """Wrap one of psycopg's waits, and close the connection if it is lost.

    After every ``seconds`` without a response, this calls ``is_lost``. If that returns True, as it
    does by default, the connection is closed and OperationalError is raised.
    """
    started = monotonic()
    # When the server last responded, or is_lost() last said to keep waiting.
    checked = started
    try:
        awaited_event = next(gen)
        while True:
            # ``ready`` may be false: psycopg polls with a short timeout, so that it can be
            # interrupted.
            ready = yield awaited_event
            if ready:
                checked = monotonic()
            elif monotonic() > checked + seconds:
                if is_lost():
                    connection.close()
                    raise psycopg.OperationalError(
                        f"the server has not responded for {monotonic() - started:.0f} seconds"
                    )
                checked = monotonic()
            awaited_event = gen.send(ready)
    except StopIteration as end:
        answer: Answer = end.value
        return answer
    except psycopg.Error as error:
        note_if_broken(connection, error)
        raise


def note_if_broken(connection: psycopg.Connection[Any], error: psycopg.Error) -> None:
    """Tell ``has_ended_connection`` about an error that the connection has just raised."""
    if connection.broken:
        vars(error)["pgjobs_is_fatal"] = True


def has_ended_connection(error: psycopg.Error) -> bool:
    """Return whether the server or a pooler closed the connection with this error."""
    # Poolers may send only the severity that PostgreSQL translates.
    severity = error.diag.severity_nonlocalized or error.diag.severity
    return severity in {"FATAL", "PANIC"} or "pgjobs_is_fatal" in vars(error)


def run_pipeline(
    connection: psycopg.Connection[Any], send: Callable[[PGconn], None]
) -> list[PGresult]:
    """Return the results of the pipeline that ``send`` queues. Needs ``PIPELINES``."""
    results: list[PGresult] = []
    with connection.lock:
        try:
            send(connection.pgconn)
            connection.wait(_receive(connection.pgconn, results))
        except BaseException as error:
            connection.close()
            # A server that ends a session first sends the reason, which may not be an outage. If
            # the results have one, return them, so that the caller raises that error instead.
            has_reason = any(result.error_field(DiagnosticField.SQLSTATE) for result in results)
            if not (has_reason and isinstance(error, psycopg.OperationalError)):
                raise
    return results


def _receive(libpq: PGconn, results: list[PGresult]) -> Generator[Any, int, None]:
    """Wait for the end of the pipeline, and add the result of each command to ``results``."""
    while libpq.flush():
        if (yield psycopg.waiting.Wait.RW) & psycopg.waiting.Ready.R:
            libpq.consume_input()
    while libpq.status == ConnStatus.OK:
        if libpq.is_busy():
            if (yield psycopg.waiting.Wait.R):
                libpq.consume_input()
        elif (result := libpq.get_result()) is not None:
            if result.status == ExecStatus.PIPELINE_SYNC:
                libpq.exit_pipeline_mode()
                return
            results.append(result)
    raise psycopg.OperationalError(f"the connection is lost: {libpq.get_error_message()}")


def error_from_result(result: PGresult, encoding: str) -> psycopg.Error:
    """Return the exception for a failed result. Needs ``PIPELINES``."""
    return psycopg.errors.error_from_result(result, encoding=encoding)


def _probe_timeouts() -> bool:
    """Check that statements wait in ``wait``, which resumes a generator at short intervals."""
    connection: Any = psycopg.Connection(take_libpq(psycopg.Connection(_closed_libpq())))
    interval = signature(connection.wait).parameters["interval"].default
    waits: list[object] = []
    connection.wait = lambda gen, *args, **options: waits.append(gen)
    try:
        connection.cursor_factory(connection).execute("")
    except psycopg.OperationalError:
        # A tracing library has asked the closed connection for its host.
        connection.commit()
    return 0 < interval <= 1 and isinstance(waits[0], Generator)


def _probe_reuse() -> bool:
    adapters = AdaptersMap()
    return (
        move_to_new_connection(psycopg.Connection(_closed_libpq()), adapters).adapters is adapters
    )


def _probe_pipelines() -> bool:
    """Check that the private names that pipelines use still exist and work."""
    result = psycopg.pq.PGconn.connect_start(b"invalid").make_empty_result(ExecStatus.FATAL_ERROR)
    values = Transformer()
    waiting = psycopg.waiting
    values.dump_sequence([1], [PyFormat.AUTO])
    with psycopg.Connection(_closed_libpq()).lock:
        used = values.types, values.formats, waiting.Wait.R, waiting.Wait.RW, waiting.Ready.R
    return all(used) and isinstance(error_from_result(result, "utf-8"), psycopg.Error)


def _probe_kept_cursors() -> bool:
    return psycopg.Cursor(psycopg.Connection(_closed_libpq()))._query is None


TIMEOUTS: Final = Assumption("psycopg", "a frozen database would go unnoticed", _probe_timeouts)
REUSE: Final = Assumption("psycopg", "REUSE_CONNECTIONS is turned off", _probe_reuse)
PIPELINES: Final = Assumption("psycopg", "pipelining is turned off", _probe_pipelines)
KEPT_CURSORS: Final = Assumption("psycopg", "each enqueue opens a cursor", _probe_kept_cursors)
