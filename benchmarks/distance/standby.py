"""A stand-in for a synchronous standby, which makes each durable commit wait."""

from __future__ import annotations

import select
import struct
import threading
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from time import monotonic
from typing import Final

import psycopg
from psycopg.pq.abc import PGconn

_NAME: Final = "distance"

#: The header of a message with WAL: its kind, its start, the server's end, and the time.
_WAL_HEADER: Final = struct.Struct("!cQQQ")


@contextmanager
def slow_commits(server_url: str, seconds: float) -> Iterator[None]:
    """Delay every durable commit of a server, which must be a temporary one."""
    done = threading.Event()
    with (
        psycopg.connect(server_url, autocommit=True) as server,
        psycopg.connect(
            server_url, autocommit=True, replication="database", application_name=_NAME
        ) as stream,
    ):
        ((position,),) = server.execute("SELECT pg_current_wal_flush_lsn()::text")
        stream.pgconn.exec_(f"START_REPLICATION PHYSICAL {position}".encode())
        thread = threading.Thread(target=_confirm_late, args=[stream.pgconn, seconds, done])
        thread.start()
        try:
            server.execute(f"ALTER SYSTEM SET synchronous_standby_names = '{_NAME}'")
            server.execute("SELECT pg_reload_conf()")
            yield
        finally:
            server.execute("ALTER SYSTEM RESET synchronous_standby_names")
            server.execute("SELECT pg_reload_conf()")
            done.set()
            thread.join()
            stream.close()


def _confirm_late(libpq: PGconn, seconds: float, done: threading.Event) -> None:
    """Confirm each piece of WAL ``seconds`` after it has arrived."""
    unconfirmed = deque[tuple[float, int]]()
    position = 0
    while not done.is_set():
        timeout = max(0.0, unconfirmed[0][0] - monotonic()) if unconfirmed else 0.1
        select.select([libpq.socket], [], [], timeout)
        libpq.consume_input()
        must_reply = False
        while (message := libpq.get_copy_data(1))[0] > 0:
            size, data = message
            if data[:1] == b"w":
                _, start, _, _ = _WAL_HEADER.unpack_from(data)
                unconfirmed.append((monotonic() + seconds, start + size - _WAL_HEADER.size))
            else:
                # A keepalive, whose last byte asks for a reply.
                must_reply |= bool(data[-1])
        while unconfirmed and unconfirmed[0][0] <= monotonic():
            _, position = unconfirmed.popleft()
            must_reply = True
        if must_reply:
            libpq.put_copy_data(struct.pack("!cQQQQ?", b"r", *[position] * 3, 0, False))
            libpq.flush()
