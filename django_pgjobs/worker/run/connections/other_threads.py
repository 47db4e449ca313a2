"""Replace the dead connections of threads that outlive a job, but aren't the worker's own.

Examples are the threads of a module-level executor, and the thread in which asgiref runs queries
for ``asyncio.run()``. Only the thread that owns such a connection knows whether it is in use. So
that thread checks the connection where Django runs its health check, before it opens a cursor or a
transaction. It does so only if a job has started since the last check.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from django.core.signals import request_started
from django.db import Error
from django.dispatch import receiver

from ....handler.context import running_job
from ....store.connections.outages import is_unavailable
from .reuse import changes_session_state


class _ThreadState(threading.local):
    #: Whether Django has checked this thread's connections for a request. See embedded.py.
    serves_requests = False


@dataclass(slots=True)
class _JobCounter:
    # Not a class attribute: each write would discard the interpreter's caches for that class.
    started: int = 0


_thread: Final = _ThreadState()
_jobs: Final = _JobCounter()


def note_job_started() -> None:
    """Make every connection due for a check."""
    _jobs.started += 1


@receiver(request_started)
def _note_request(**kwargs: Any) -> None:
    _thread.serves_requests = True


def may_serve_jobs() -> bool:
    """Return whether this thread may be working for a job, and not for a web request."""
    return running_job() is not None or not _thread.serves_requests


class ConnectionCheck:
    """Replaces ``close_if_health_check_failed`` of one Django connection.

    Its method ``execute`` is an execute wrapper of that connection.

    Args:
        wrapper: Django's connection object.
        is_cleaned_by_worker: Returns whether the worker cleans the calling thread's connections
            itself, as it does in the threads of its pools.
    """

    def __init__(self, wrapper: Any, is_cleaned_by_worker: Callable[[], bool]) -> None:
        self._wrapper = wrapper
        self._is_cleaned_by_worker = is_cleaned_by_worker
        self._django_health_check = wrapper.close_if_health_check_failed
        self._session: object = None
        # How many jobs had started at the last check.
        self._jobs_at_last_check = 0
        # Whether a query has changed the session's state, such as its parameters or locks.
        self._has_session_state = False
        # Whether a query has failed because the database was unavailable.
        self._was_unavailable = False

    @classmethod
    def install(cls, wrapper: Any, is_cleaned_by_worker: Callable[[], bool]) -> None:
        """Add the check to a connection that this thread has just opened, if it needs one."""
        needs_check = may_serve_jobs() and not is_cleaned_by_worker()
        if needs_check and not isinstance(wrapper.close_if_health_check_failed, cls):
            check = cls(wrapper, is_cleaned_by_worker)
            wrapper.close_if_health_check_failed = check
            wrapper.execute_wrappers.insert(0, check.execute)
        if isinstance(installed := wrapper.close_if_health_check_failed, cls):
            installed.reset()

    def reset(self) -> None:
        """Note that the connection has a new session."""
        self._session = self._wrapper.connection
        self._jobs_at_last_check = _jobs.started
        self._has_session_state = False
        self._was_unavailable = False

    def __call__(self) -> None:
        """Close the connection if it is dead. Django then opens a new one."""
        has_job_started_since = self._jobs_at_last_check != _jobs.started
        if has_job_started_since and self._may_replace():
            self._jobs_at_last_check = _jobs.started
            wrapper = self._wrapper
            if self._is_dead():
                # Close the driver's connection first, or a connection pool would reuse it.
                with suppress(wrapper.Database.Error):
                    wrapper.connection.close()
                self._session = None
                wrapper.close()
        self._django_health_check()

    def execute(self, execute: Callable[..., Any], sql: Any, *args: Any) -> Any:
        """Execute a query, and note what it reveals about the session."""
        if not self._has_session_state and isinstance(sql, str):
            self._has_session_state = changes_session_state(sql)
        try:
            return execute(sql, *args)
        except Error as error:
            if is_unavailable(error):
                self._was_unavailable = True
                self._jobs_at_last_check = _jobs.started
            raise

    def _may_replace(self) -> bool:
        """Return whether the session is one that this check manages, and is not in use."""
        wrapper = self._wrapper
        if wrapper.connection is None or wrapper.connection is not self._session:
            return False
        is_in_use = wrapper.in_atomic_block or wrapper.allow_thread_sharing
        return wrapper.autocommit and not (is_in_use or self._is_cleaned_by_worker())

    def _is_dead(self) -> bool:
        """Return whether the session is broken, and may be replaced without hiding an error."""
        wrapper = self._wrapper
        # After a raw BEGIN, only the driver knows of the transaction. Zero means idle.
        status = getattr(getattr(wrapper.connection, "info", None), "transaction_status", 0)
        is_in_transaction = bool(status)
        if self._has_session_state or is_in_transaction:
            # The code may rely on this session's locks, parameters or transaction. Replace the
            # session only after that code has seen an error.
            return self._was_unavailable or bool(getattr(wrapper.connection, "closed", False))
        return self._was_unavailable or not wrapper.is_usable()
