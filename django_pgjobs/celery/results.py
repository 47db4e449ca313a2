"""The Celery result backend: the states of tasks, failed chains, and chords.

The first shard stores all states, because a task id doesn't say which shard the task is on. They
are written outside the caller's transaction, as with any other backend: ``update_state()`` is
visible at once, and a rollback doesn't undo it. Only a revoke joins the transaction.

A chord has one row for each member that has returned, so a member that runs twice counts once. The
transaction that counts the last member also enqueues the body and deletes the chord. A member that
returns after that starts a chord without a size, which never completes.

A chord with a failed member is kept until it expires, so that a redrive can still complete it.

In Celery's terms, a *chord* is a group of tasks (the *header*, made of *members*) and a *body*
that runs with their results. A *chain* runs its *steps* one after another, and an *errback* is a
task that is called after a failure. A chord's *shape* is the nested list of its members' ids. It
is stored only if the header contains groups, so that the body gets its results nested alike.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import timedelta
from itertools import islice
from time import monotonic, sleep
from typing import Any, Final, TypeVar

from celery import states
from celery.app.task import Context
from celery.backends.base import KeyValueStoreBackend
from celery.canvas import maybe_signature
from celery.exceptions import ChordError, TaskRevokedError
from celery.exceptions import TimeoutError as CeleryTimeoutError
from celery.result import ResultSet, allow_join_result
from celery.utils.functional import maybe_list
from celery.utils.log import get_logger
from django.db import OperationalError, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from kombu.utils.encoding import bytes_to_str, ensure_bytes

from ..conf import first_shard, get_settings, get_shards
from ..handler.encryption import decrypt_bytes, encrypt_bytes
from ..store.celery.results import (
    ChordPart,
    count_chord_part,
    delete_chord,
    delete_result,
    enlarge_chord,
    lock_chord,
    locked_chord,
    read_chord_parts,
    read_results,
    save_result,
)
from ..store.connections.outages import is_unavailable
from . import internals
from .bookkeeping import (
    UncommittedKeys,
    as_django_connection,
    connection_for_send,
    connection_outside_transaction,
    joined_connection,
)
from .connections import call_blocking, call_retrying, is_in_hub

T = TypeVar("T")

logger: Final = get_logger(__name__)

#: A chord outlives a short ``result_expires``, because its members may wait in a paused queue.
_MIN_CHORD_RETENTION: Final = timedelta(days=7)

#: An attribute of a chord's error: whether it only repeats the failure of a member.
_REPEATS_MEMBER_ERROR: Final = "is_echo_for_pgjobs"

#: ``get()`` pauses for this share of the time that it has waited, and at least this many seconds.
_PAUSE_SHARE: Final = 0.1
_SHORTEST_PAUSE: Final = 0.005

_keys_in_transaction: Final = UncommittedKeys("pgjobs_joined_results")


class _MemberFailed(Exception):
    """Rolls back the count of a chord's last member. The argument is the chord's error."""


class ResultBackend(KeyValueStoreBackend):  # type: ignore[misc]
    """Stores the results of Celery tasks in PostgreSQL, and runs chords without polling.

    Set Celery's ``result_backend`` to ``"django_pgjobs.celery:ResultBackend"``.
    """

    key_t = staticmethod(bytes_to_str)
    supports_autoexpire = True
    supports_failure_expires = True
    supports_native_join = True
    supports_result_compression = True

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        internals.CLIENT.require()
        super().__init__(*args, **kwargs)

    # States

    def as_uri(self, include_password: bool = False) -> str:
        return "pgjobs://"

    def encode(self, data: Any) -> Any:
        # Celery often stores a state without naming its task, so all states are encrypted.
        encoded = super().encode(data)
        return encrypt_bytes(ensure_bytes(encoded)) if get_settings().uses_encryption else encoded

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
        self._save(key, value, kept=_parse_expiry(self.expires))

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
            kept=_parse_expiry(self.prepare_expires(expires)),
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
                return statement(_close_if_broken(connection))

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
            result._maybe_set_cache(meta)  # noqa: SLF001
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

    # Failed chains

    def mark_as_failure(  # noqa: PLR0917 - Celery's signature
        self,
        task_id: str,
        exc: BaseException,
        traceback: str | None = None,
        request: Context | None = None,
        store_result: bool = True,
        call_errbacks: bool = True,
        state: str = states.FAILURE,
    ) -> None:
        super().mark_as_failure(
            task_id, exc, traceback, request, store_result, call_errbacks, state
        )
        if store_result and state in states.PROPAGATE_STATES:
            fail_remaining_steps(self, getattr(request, "chain", None), exc, state, traceback)

    def mark_as_revoked(
        self,
        task_id: str,
        reason: str = "",
        request: Context | None = None,
        store_result: bool = True,
        state: str = states.REVOKED,
    ) -> None:
        super().mark_as_revoked(task_id, reason, request, store_result, state)
        if store_result:
            fail_remaining_steps(
                self, getattr(request, "chain", None), TaskRevokedError(reason), state
            )

    # Chords

    @property
    def _chord_retention(self) -> timedelta | None:
        """How long to keep a chord's rows, or None for no limit."""
        if (expires := self.app.conf.get("result_chord_expires")) is not None:
            return _parse_expiry(self.prepare_expires(expires))
        kept = _parse_expiry(self.expires)
        if not kept:
            return kept
        return max(kept, _MIN_CHORD_RETENTION)

    def apply_chord(self, header_result_args: Sequence[Any], body: Any, **kwargs: Any) -> None:
        group_id, members = header_result_args[:2]
        if internals.is_lazy(members):
            return
        if any(isinstance(member, ResultSet) for member in members):
            # The header contains groups, so store its shape for _join().
            shape = self.encode([_nested_ids(member) for member in members])
            self._save(self.get_key_for_chord(group_id), shape, kept=self._chord_retention)

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        # Celery calls this before it sends the last member.
        self._execute(
            lambda connection: lock_chord(
                connection, group_id, size=chord_size, kept=self._chord_retention
            )
        )

    def add_to_chord(self, group_id: str, result: Any) -> None:
        def enlarge() -> None:
            # In the caller's transaction, whose rollback would also undo the new member.
            with connection_for_send(first_shard()) as connection:
                enlarge_chord(connection, group_id, result.id)

        self._retry(enlarge)

    def on_chord_part_return(self, request: Context, state: str, result: Any, **_: Any) -> None:
        if not (request.id and request.group and request.chord):
            return
        request.has_returned_to_chord = True
        # "Part" is Celery's word for a member's result.
        part = ChordPart(
            group_id=request.group,
            task_id=request.id,
            position=request.group_index,
            is_success=state == states.SUCCESS,
            result=ensure_bytes(self.encode([state, self.encode_result(result, state)])),
        )
        body = maybe_signature(request.chord, app=self.app)
        try:
            try:
                self._retry(lambda: self._count_member(part, body))
            except _MemberFailed as failed:
                # This was the last member, and a member has failed. Report the failure first, and
                # only then count this member, so that after a crash its next run reports it again.
                self._fail_chord(part.group_id, body, *failed.args)
                self._retry(lambda: self._count_member(part, body, is_failure_reported=True))
        except ChordError as error:
            # The body couldn't be sent, so fail it and delete the chord.
            self._fail_chord(part.group_id, body, error)
            self._retry(lambda: self._delete_chord(part.group_id))

    def is_awaited_by_chord(self, request: Context) -> bool:
        """Return whether a running member has yet to report to its chord."""
        return not request.get("has_returned_to_chord")

    def _count_member(
        self, part: ChordPart, body: Any, *, is_failure_reported: bool = False
    ) -> None:
        """Count a member, and send the body if all have succeeded.

        Raises:
            _MemberFailed: all have returned, and the failure of one has yet to be reported.
            ChordError: the body can't be sent.
        """
        key = self.get_key_for_chord(part.group_id)
        with self._locked(part.group_id) as connection:
            is_complete, is_repeat = count_chord_part(connection, part)
            if not is_complete:
                return
            try:
                with _as_chord_error():
                    values = self._decode_parts(read_chord_parts(connection, part.group_id))
            except ChordError as error:
                # A member has failed. If this member had returned before, the chord's failure was
                # reported when the last one returned.
                if is_failure_reported or is_repeat:
                    return
                raise _MemberFailed(error) from error
            shape = read_results(connection, [key]).get(key)
            # With one database, send the body and delete the chord in the same transaction.
            if len(get_shards()) == 1:
                self._send_body(body, values, shape)
                delete_chord(connection, part.group_id)
                return
        # The body may belong on another shard. After a crash, the member's next run sends it.
        self._send_body(body, values, shape)
        self._retry(lambda: self._delete_chord(part.group_id))

    def _fail_chord(self, group_id: str, body: Any, error: ChordError) -> None:
        """Fail the body and what waits for it. Errbacks run here, so don't hold the lock."""
        # A failed member has logged its own error, unless that is in its ``throws``. So a chord's
        # error that only repeats it is logged as INFO.
        level = logging.INFO if vars(error).pop(_REPEATS_MEMBER_ERROR, False) else logging.ERROR
        logger.log(level, "Chord %r raised: %r", group_id, error, exc_info=error)
        internals.fail_chord_body(self, _without_outer_errbacks(body), error)
        for task in _awaited_tasks(body):
            if self.get_state(task.id) == states.PENDING:
                self.store_result(task.id, error, states.FAILURE)
            self.on_chord_part_return(task, states.FAILURE, error)
        fail_remaining_steps(self, body.options.get("chain"), error, states.FAILURE)

    def _delete_chord(self, group_id: str) -> None:
        with self._locked(group_id) as connection:
            delete_chord(connection, group_id)

    @contextmanager
    def _locked(self, group_id: str) -> Iterator[BaseDatabaseWrapper]:
        """Lock a chord in a new transaction. A task that the block sends commits with it."""
        django_connection = connections[first_shard()]
        with (
            connection_outside_transaction(django_connection.alias) as connection,
            # Make Django return this connection for its alias while the transaction begins and
            # ends, and restore Django's own in between.
            as_django_connection(_close_if_broken(connection)),
            locked_chord(connection, group_id, kept=self._chord_retention),
            # Sending the body runs the project's routers and receivers.
            as_django_connection(django_connection),
        ):
            yield connection

    def _send_body(self, body: Any, values: Mapping[str, Any], shape: bytes | None) -> None:
        with _as_chord_error():
            body.delay(self._join(values, self.decode(shape)))

    def _decode_parts(self, parts: Mapping[str, bytes]) -> dict[str, Any]:
        """Return the members' results by task id. Raises ChordError if one has failed."""
        values = {}
        for task_id, part in parts.items():
            if not part:
                raise ChordError(f"The result of dependency {task_id} was erased.")
            state, value = self.decode(part)
            if state in states.EXCEPTION_STATES:
                value = self.exception_to_python(value)
            if state in states.PROPAGATE_STATES:
                error = ChordError(f"Dependency {task_id} raised {value!r}")
                vars(error)[_REPEATS_MEMBER_ERROR] = state == states.FAILURE
                raise error from value
            values[task_id] = value
        return values

    def _join(self, values: Mapping[str, Any], shape: Any) -> list[Any]:
        """Return the members' results, nested like the header."""

        # A shape is a task id, or a list of shapes. A result that the chord hasn't counted is
        # fetched like any other.
        def fill(shape: Any) -> Any:
            if not isinstance(shape, str):
                return [fill(member) for member in shape]
            if shape in values:
                return values[shape]
            with allow_join_result():
                result = self.app.AsyncResult(shape, backend=self)
                return result.get(timeout=self.app.conf.result_chord_join_timeout)

        return list(values.values()) if shape is None else fill(shape)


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


def _close_if_broken(connection: BaseDatabaseWrapper) -> BaseDatabaseWrapper:
    """Close a connection if it is broken, so that it reconnects."""
    # Remove the mark that the task has changed its session, with which retry_write() would refuse
    # to reconnect. Storing the result matters more than what the task has set there.
    vars(connection).pop("pgjobs_changed_session", None)
    if connection.errors_occurred and not connection.in_atomic_block:
        connection.close_if_unusable_or_obsolete()
    return connection


def _parse_expiry(seconds: float | None) -> timedelta | None:
    """Convert an expiry setting, for which both 0 and None mean never."""
    return timedelta(seconds=float(seconds)) if seconds else None


def _escape_key(key: str) -> str:
    """Escape what PostgreSQL's text can't hold. A task id often comes straight from a URL."""
    return key.encode(errors="backslashreplace").decode().replace("\0", "\\x00")


@contextmanager
def _as_chord_error() -> Iterator[None]:
    """Let an error fail the chord, unless it is the database's and worth a retry."""
    try:
        yield
    except Exception as error:
        if isinstance(error, ChordError | OperationalError) or is_unavailable(error):
            raise
        raise ChordError(f"Callback error: {error!r}") from error


def _without_outer_errbacks(body: Any) -> Any:
    """Leave out the errbacks that Celery has copied from an enclosing chord, which calls them."""
    outer = (body.options.get("chord") or {}).get("options", {}).get("link_error")
    if not outer:
        return body
    linked = maybe_list(body.options.get("link_error")) or ()
    return body.clone(
        link_error=[errback for errback in linked if errback not in maybe_list(outer)]
    )


def _nested_ids(result: Any) -> Any:
    """Return a task's id, or nested lists of ids for a group."""
    if isinstance(result, ResultSet):
        return [_nested_ids(member) for member in result.results]
    return result.id


def fail_remaining_steps(
    backend: Any, chain: Any, error: BaseException, state: str, traceback: str | None = None
) -> None:
    """Store an error for the tasks that a chain will never reach, in any result backend.

    Celery leaves the members of groups pending, and a group's ``get()`` doesn't look at its
    parents, so it would wait forever: https://github.com/celery/celery/issues/6437
    """
    for step in chain or ():
        for task in _awaited_tasks(step):
            backend.store_result(task.id, error, state, traceback, request=task)
            # Celery may have counted it already, and other backends would count it twice.
            if isinstance(backend, ResultBackend):
                backend.on_chord_part_return(task, state, error)


def _awaited_tasks(signature: Mapping[str, Any]) -> Iterator[Context]:
    """Yield a request for each task that the result of a signature may wait for."""
    kind = signature.get("subtask_type")
    inner = signature.get("kwargs") or {}
    if kind in {"chain", "chord", "group"}:
        members = [inner.get("body")] if kind == "chord" else inner.get("tasks", ())
        for member in members:
            yield from _awaited_tasks(member or {})
        return
    options = signature.get("options", {})
    if task_id := options.get("task_id"):
        yield Context({**signature, **options}, id=task_id, group=options.get("group_id"))
