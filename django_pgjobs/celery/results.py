"""The Celery result backend: chords and failed chains, on top of ``ResultStorage``.

A chord has one row for each member that has returned, so a member that runs twice counts once. The
transaction that counts the last member also enqueues the body and deletes the chord. A member that
returns after that starts a chord without a size, which never completes.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import timedelta
from typing import Any, Final

from celery import states
from celery.app.task import Context
from celery.canvas import maybe_signature
from celery.exceptions import ChordError, TaskRevokedError
from celery.result import ResultSet, allow_join_result
from celery.utils.functional import _regen
from celery.utils.log import get_logger
from django.db import OperationalError, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from kombu.utils.encoding import ensure_bytes

from ..conf import get_shards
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
from .connections import (
    without_connecting,
)
from .result_storage import ResultStorage, expiry_of, repaired, results_alias

logger: Final = get_logger(__name__)

#: A chord outlives a short ``result_expires``, because its members may wait in a paused queue.
_CHORD_KEPT: Final = timedelta(days=7)


class ResultBackend(ResultStorage):
    """Stores the results of Celery tasks in PostgreSQL, and runs chords without polling.

    Set Celery's ``result_backend`` to ``"django_pgjobs.celery:ResultBackend"``.
    """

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
            self._end_groups(getattr(request, "chain", None), exc, state, traceback)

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
            self._end_groups(getattr(request, "chain", None), TaskRevokedError(reason), state)

    def _end_groups(
        self, chain: Any, error: BaseException, state: str, traceback: str | None = None
    ) -> None:
        """Store an error for the members of the groups that a chain will never reach.

        Celery leaves them pending, and a group's ``get()`` doesn't look at its parents, so it
        would wait forever: https://github.com/celery/celery/issues/6437
        """
        for step in chain or ():
            if step.get("subtask_type"):
                for task_id in _result_ids(step):
                    self.store_result(task_id, error, state, traceback)

    # Chords

    @property
    def _chord_kept(self) -> timedelta | None:
        if (given := self.app.conf.get("result_chord_expires")) is not None:
            return expiry_of(self.prepare_expires(given))
        kept = expiry_of(self.expires)
        return kept and max(kept, _CHORD_KEPT)

    def apply_chord(self, header_result_args: Sequence[Any], body: Any, **kwargs: Any) -> None:
        group_id, members = header_result_args[:2]
        # A generator must stay lazy.
        if not isinstance(members, _regen) and any(isinstance(m, ResultSet) for m in members):
            shape = self.encode([_shape_of(member) for member in members])
            self._save(self.get_key_for_chord(group_id), shape, kept=self._chord_kept)

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        # Celery calls this before it sends the last member.
        self._execute(
            lambda connection: lock_chord(
                connection, group_id, size=chord_size, kept=self._chord_kept
            )
        )

    def add_to_chord(self, group_id: str, result: Any) -> None:
        # In the caller's transaction, whose rollback would also undo the new member.
        self._retry(lambda: enlarge_chord(connections[results_alias()], group_id, result.id))

    def on_chord_part_return(self, request: Context, state: str, result: Any, **_: Any) -> None:
        if not (request.id and request.group):
            return
        part = ChordPart(
            group_id=request.group,
            task_id=request.id,
            position=request.group_index,
            is_success=state == states.SUCCESS,
            result=ensure_bytes(self.encode([state, self.encode_result(result, state)])),
        )
        body = maybe_signature(request.chord, app=self.app)
        try:
            self._retry(lambda: self._count(part, body))
        except ChordError as error:
            logger.exception("Chord %r raised: %r", part.group_id, error)
            # Error callbacks run here, so no transaction is open. The last member is not counted,
            # so after a crash its next run fails the chord again.
            self.chord_error_from_stack(body, error)
            self._end_groups(body.options.get("chain"), error, states.FAILURE)
            self._retry(lambda: self._delete_chord(part.group_id))

    def _count(self, part: ChordPart, body: Any) -> None:
        """Count a member, and send the body if it is the last.

        Raises:
            ChordError: it is the last, and a member has failed or the body can't be sent.
        """
        key = self.get_key_for_chord(part.group_id)
        with self._locked(part.group_id) as connection:
            if not count_chord_part(connection, part):
                return
            parts = read_chord_parts(connection, part.group_id)
            shape = read_results(connection, [key]).get(key)
            if len(get_shards()) == 1:
                self._send_body(body, parts, shape)
                delete_chord(connection, part.group_id)
                return
        # The body may belong on another shard. After a crash, the member's next run sends it.
        self._send_body(body, parts, shape)
        self._retry(lambda: self._delete_chord(part.group_id))

    def _delete_chord(self, group_id: str) -> None:
        with self._locked(group_id) as connection:
            delete_chord(connection, group_id)

    @contextmanager
    def _locked(self, group_id: str) -> Iterator[BaseDatabaseWrapper]:
        """Lock a chord in a transaction that ``delay()`` joins."""
        with without_connecting(results_alias()):
            connection = repaired(connections[results_alias()])
            with locked_chord(connection, group_id, kept=self._chord_kept):
                yield connection

    def _send_body(self, body: Any, parts: Mapping[str, bytes], shape: bytes | None) -> None:
        try:
            body.delay(self._join(parts, self.decode(shape)))
        except Exception as error:
            if isinstance(error, ChordError | OperationalError) or is_unavailable(error):
                raise
            raise ChordError(f"Callback error: {error!r}") from error

    def _join(self, parts: Mapping[str, bytes], shape: Any) -> list[Any]:
        """Return the members' results, nested like the header."""
        values = {}
        for task_id, part in parts.items():
            state, value = self.decode(part)
            if state in states.EXCEPTION_STATES:
                value = self.exception_to_python(value)
            if state in states.PROPAGATE_STATES:
                raise ChordError(f"Dependency {task_id} raised {value!r}") from value
            values[task_id] = value

        def fill(shape: Any) -> Any:
            if not isinstance(shape, str):
                return [fill(member) for member in shape]
            if shape in values:
                return values[shape]
            with allow_join_result():
                result = self.app.AsyncResult(shape, backend=self)
                return result.get(timeout=self.app.conf.result_chord_join_timeout)

        return list(values.values()) if shape is None else fill(shape)


def _shape_of(result: Any) -> Any:
    """Return a task's id, or nested lists of ids for a group."""
    return [_shape_of(m) for m in result.results] if isinstance(result, ResultSet) else result.id


def _result_ids(signature: Mapping[str, Any]) -> Iterator[str]:
    """Yield the ids of the tasks that the result of a signature may wait for."""
    kind, inner = signature.get("subtask_type"), signature.get("kwargs") or {}
    if not kind:
        yield from filter(None, [signature.get("options", {}).get("task_id")])
        return
    for member in [inner.get("body")] if kind == "chord" else inner.get("tasks", ()):
        if member:
            yield from _result_ids(member)
