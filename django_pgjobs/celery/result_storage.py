"""Store and await the states of Celery tasks, in the jobs' database on the first shard.

One shard stores them all, because a task id doesn't say which shard the task is on.

States are written outside the caller's transaction, as with any other backend: ``update_state()``
is visible at once, and a rollback doesn't undo it. Only a revoke joins the transaction.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from datetime import timedelta
from itertools import islice
from time import monotonic, sleep
from typing import Any, Final, TypeVar

from celery import states
from celery.app.task import Context
from celery.backends.base import KeyValueStoreBackend
from celery.exceptions import TimeoutError as CeleryTimeoutError
from django.db.backends.base.base import BaseDatabaseWrapper
from kombu.utils.encoding import bytes_to_str, ensure_bytes

from ..conf import first_shard
from ..handler.encryption import decrypt_bytes, encrypt_bytes, encrypts_results
from ..store.celery_results import (
    delete_result,
    read_results,
    save_result,
)
from .bookkeeping import connection_outside_transaction, joined_connection
from .connections import call_blocking, call_retrying, is_in_hub
from .uncommitted import UncommittedKeys

T = TypeVar("T")

#: ``get()`` pauses for this share of the time that it has waited, and at least this many seconds.
_PAUSE_SHARE: Final = 0.1
_SHORTEST_PAUSE: Final = 0.005

_keys_in_transaction: Final = UncommittedKeys("pgjobs_joined_results")


class ResultStorage(KeyValueStoreBackend):  # type: ignore[misc]
    """The part of the result backend that knows nothing about chains and chords."""

    key_t = staticmethod(bytes_to_str)
    supports_autoexpire = True
    supports_failure_expires = True
    supports_native_join = True
    supports_result_compression = True

    def as_uri(self, include_password: bool = False) -> str:
        return "pgjobs://"

    def encode(self, data: Any) -> Any:
        # Celery often stores a state without naming its task, so all states are encrypted.
        encoded = super().encode(data)
        return encrypt_bytes(ensure_bytes(encoded)) if encrypts_results() else encoded

    def decode(self, payload: Any) -> Any:
        return super().decode(decrypt_bytes(payload) if isinstance(payload, bytes) else payload)

    def get(self, key: str) -> bytes | None:
        return self.mget([key])[0]

    def mget(self, keys: Sequence[str]) -> list[bytes | None]:
        texts = [_escape_key(key) for key in keys]
        # One retry replaces a stale connection. More would hang a web request during an outage.
        values = self._execute(
            lambda connection: read_results(connection, texts), keys, max_retries=1
        )
        return [values.get(text) for text in texts]

    def set(self, key: str, value: bytes | str) -> None:
        self._save(key, value, kept=parse_expiry(self.expires))

    def delete(self, key: str) -> None:
        self._execute(lambda connection: delete_result(connection, _escape_key(key)), [key])

    def join_transaction(self, connection: BaseDatabaseWrapper, task_id: str) -> None:
        """Read and write a task's state in the open transaction, until that ends.

        After the first write, ``forget()`` on another connection would wait forever for the row.
        """
        _keys_in_transaction.add(connection, [self.get_key_for_task(task_id)])

    def _store_result(
        self,
        task_id: str,
        result: Any,
        state: str,
        traceback: str | None = None,
        request: Context | None = None,
        **kwargs: Any,
    ) -> Any:
        # Store nothing. Celery's signal handler is cancelling tasks in a cold shutdown, from the
        # event loop (the hub) of gevent or eventlet. The hub can't run a query, and an error would
        # leave the other tasks running. The end of the job decides the task's state.
        if state == states.RETRY and is_in_hub():
            return result
        # Write the state in one statement. Celery's version of this method reads the state first,
        # and then may overwrite a concurrent success.
        meta = self._get_result_meta(result, state, traceback, request)
        expires = self.app.conf.get("result_failure_expires") if state == states.FAILURE else None
        self._save(
            self.get_key_for_task(task_id),
            self.encode({**meta, "task_id": bytes_to_str(task_id)}),
            kept=parse_expiry(self.prepare_expires(expires)),
            is_success=state == states.SUCCESS,
        )
        return result

    def _save(
        self, key: str, value: bytes | str, *, kept: timedelta | None, is_success: bool = False
    ) -> None:
        self._execute(
            lambda connection: save_result(
                connection, _escape_key(key), ensure_bytes(value), is_success=is_success, kept=kept
            ),
            [key],
        )

    def _execute(
        self,
        statement: Callable[[BaseDatabaseWrapper], T],
        keys: Sequence[str] = (),
        **policy: int,
    ) -> T:
        """Execute a statement outside the caller's transaction, unless its keys have joined it."""

        def execute() -> T:
            joined = joined_connection(first_shard())
            if joined is not None and _keys_in_transaction.has_any(joined, keys):
                return statement(joined)
            with connection_outside_transaction(first_shard()) as connection:
                return statement(close_if_broken(connection))

        return self._retry(execute, **policy)

    def _retry(self, function: Callable[[], T], **policy: int) -> T:
        """Call a function until it gets through an outage, such as a failover."""
        policy = {**self.retry_policy, **policy}
        return call_blocking(lambda: call_retrying(function, policy))

    def wait_for_pending(
        self,
        result: Any,
        timeout: float | None = None,
        callback: Callable[..., Any] | None = None,
        propagate: bool = True,
        **options: Any,
    ) -> Any:
        self._ensure_not_eager()
        for _, meta in self.get_many([result.id], timeout, **options):
            if meta["status"] == states.FAILURE and (on_interval := options.get("on_interval")):
                # Celery's callback raises the error of a failed parent, which is the real cause.
                on_interval()
            result._maybe_set_cache(meta)
        return result.maybe_throw(propagate=propagate, callback=callback)

    def get_many(
        self,
        task_ids: Iterable[str],
        timeout: float | None = None,
        interval: float | None = 0.5,
        *,
        on_message: Callable[[Mapping[str, Any]], Any] | None = None,
        on_interval: Callable[[], Any] | None = None,
        max_iterations: int | None = None,
        **options: Any,
    ) -> Iterator[tuple[str, Any]]:
        """Yield each task's id and result when it is ready."""
        last_seen: dict[str, bytes | None] = dict.fromkeys(task_ids)
        for _ in islice(_pace(timeout, interval, on_interval), max_iterations):
            values = self.mget([self.get_key_for_task(task_id) for task_id in last_seen])
            for (task_id, previous), value in zip(list(last_seen.items()), values, strict=True):
                if value is None or value == previous:
                    continue
                last_seen[task_id] = value
                meta = self.decode_result(value)
                if on_message:
                    on_message(meta)
                if meta["status"] in states.READY_STATES:
                    del last_seen[task_id]
                    yield task_id, meta
            if not last_seen:
                return


def _pace(
    timeout: float | None, interval: float | None, on_interval: Callable[[], Any] | None
) -> Iterator[None]:
    """Yield when it is time to poll: often at first, and later once per interval."""
    interval = 0.5 if interval is None else interval
    started = monotonic()
    called_back_at = started
    while True:
        yield
        waited = monotonic() - started
        has_timed_out = timeout is not None and waited >= timeout
        # Not at every poll, because on_interval() reads the state of each parent.
        if on_interval and (has_timed_out or monotonic() - called_back_at >= interval):
            on_interval()
            called_back_at = monotonic()
        if has_timed_out:
            raise CeleryTimeoutError("The operation timed out.")
        pause = min(max(waited * _PAUSE_SHARE, _SHORTEST_PAUSE), interval)
        sleep(pause if timeout is None else min(pause, timeout - waited))


def close_if_broken(connection: BaseDatabaseWrapper) -> BaseDatabaseWrapper:
    """Close a connection if it is broken, so that it reconnects."""
    # Remove the mark that the task has changed its session, with which retry_write() would refuse
    # to reconnect. Storing the result matters more than what the task has set there.
    vars(connection).pop("pgjobs_changed_session", None)
    if connection.errors_occurred and not connection.in_atomic_block:
        connection.close_if_unusable_or_obsolete()
    return connection


def parse_expiry(seconds: float | None) -> timedelta | None:
    """Convert an expiry setting, for which both 0 and None mean never."""
    return timedelta(seconds=float(seconds)) if seconds else None


def _escape_key(key: str) -> str:
    """Escape what PostgreSQL's text can't hold. A task id often comes straight from a URL."""
    return key.encode(errors="backslashreplace").decode().replace("\0", "\\x00")
