"""Output poller: one thread and one connection for all async readers of a database."""

from __future__ import annotations

import os
import threading
from concurrent.futures import Future
from contextvars import Context
from time import sleep
from typing import Final

from django.db import connections

from ..definitions.attempts.sealing import UNREADABLE
from ..shards import on_shard
from .output import JobOutput, Reader, find_output
from .row_security import reading_as

#: Seconds between the reads of a follower.
POLL_EVERY: Final = 0.1

_Requests = dict[Future[JobOutput | None], Reader]

#: Under row-level security, a query sees the jobs of only one tenant.
_ByTenant = dict[str | None, _Requests]

#: By process id and alias, while their thread runs. A forked child doesn't have its parent's.
_requests: Final[dict[tuple[int, str], _ByTenant]] = {}
_lock: Final = threading.Lock()


def join_next_poll(alias: str, reader: Reader, tenant: str | None) -> Future[JobOutput | None]:
    """Return the future result of ``find_output`` for a reader with this tenant setting."""
    key, future = (os.getpid(), alias), Future[JobOutput | None]()
    with _lock:
        if key not in _requests:
            # A thread may inherit context variables, which belong to one request.
            run = Context().run
            threading.Thread(
                target=run, args=(_run, key), name="pgjobs-output", daemon=True
            ).start()
        _requests.setdefault(key, {}).setdefault(tenant, {})[future] = reader
    return future


def _run(key: tuple[int, str]) -> None:
    while by_tenant := _take_next(key):
        for tenant, requests in by_tenant.items():
            wanted = {one: requests[one] for one in requests if one.set_running_or_notify_cancel()}
            _answer(key[1], wanted, tenant)
    connections.close_all()


def _take_next(key: tuple[int, str]) -> _ByTenant:
    sleep(POLL_EVERY)
    with _lock:
        if requests := _requests.pop(key):
            _requests[key] = {}
        return requests


def _answer(alias: str, requests: _Requests, tenant: str | None) -> None:
    try:
        with on_shard(alias), reading_as(tenant, alias):
            found = find_output(list(requests.values()))
    except UNREADABLE as error:
        # Only the readers of that job get the error.
        for future, reader in requests.items():
            if len(requests) == 1:
                future.set_exception(error)
            else:
                _answer(alias, {future: reader}, tenant)
    except BaseException as error:  # otherwise the readers would wait forever
        for future in requests:
            future.set_exception(error)
        connections.close_all()
    else:
        for future, output in zip(requests, found, strict=True):
            future.set_result(output)
