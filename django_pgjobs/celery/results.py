"""The Celery result backend: chords and failed chains, on top of ``ResultStorage``.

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
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import timedelta
from typing import Any, Final

from celery import states
from celery.app.task import Context
from celery.canvas import maybe_signature
from celery.exceptions import ChordError, TaskRevokedError
from celery.result import ResultSet, allow_join_result
from celery.utils.functional import maybe_list
from celery.utils.log import get_logger
from django.db import OperationalError, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from kombu.utils.encoding import ensure_bytes

from ..conf import first_shard, get_shards
from ..store.celery_results import (
    ChordPart,
    count_chord_part,
    delete_chord,
    enlarge_chord,
    lock_chord,
    locked_chord,
    read_chord_parts,
    read_results,
)
from ..store.outages import is_unavailable
from . import internals
from .bookkeeping import as_django_connection, connection_for_send, connection_outside_transaction
from .result_storage import ResultStorage, close_if_broken, parse_expiry

logger: Final = get_logger(__name__)

#: A chord outlives a short ``result_expires``, because its members may wait in a paused queue.
_MIN_CHORD_RETENTION: Final = timedelta(days=7)

#: An attribute of a chord's error: whether it only repeats the failure of a member.
_REPEATS_MEMBER_ERROR: Final = "is_echo_for_pgjobs"


class _MemberFailed(Exception):
    """Rolls back the count of a chord's last member. The argument is the chord's error."""


class ResultBackend(ResultStorage):
    """Stores the results of Celery tasks in PostgreSQL, and runs chords without polling.

    Set Celery's ``result_backend`` to ``"django_pgjobs.celery:ResultBackend"``.
    """

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        internals.CLIENT.require()
        super().__init__(*args, **kwargs)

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
            return parse_expiry(self.prepare_expires(expires))
        kept = parse_expiry(self.expires)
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
            as_django_connection(close_if_broken(connection)),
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
