"""Read and write the stored steps of a job. Each write checks the attempt's fencing token.

``Records`` is the storage of a journal (journal.py), which decides which steps run. A step's
*outcome* is its result or its recorded failure, and an *open* step has none yet. A *mark* is a
flag stored with a step, such as that its result couldn't be stored.

A handler's live output is stored in *sections*: one inside each step, and one after it. A section
between steps is *closed* once the workflow has moved past it, so that a replay doesn't add its
text again.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import nullcontext, suppress
from dataclasses import replace
from datetime import timedelta
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

from django.db import Error, connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper

from ...arguments.payloads import encode
from ...exceptions import LeaseLost
from ...outcomes import ERRORS_AND_OUTCOMES, Suspended
from ...store.connections.outages import is_unavailable
from ...store.execute import Send, run
from ...store.run.cursors import take_cursor
from ...store.run.handlers import run_as_record, skip_on_serialization_failure
from ...store.steps.step_marks import open_step
from ...store.steps.step_rows import (
    PATCH,
    Step,
    is_breaker_open,
    read_steps,
    reset_attempts,
    save_step,
)
from ..encryption import should_encrypt_values
from ..persistence import retry_through_outage
from ..transactions import HandlerTransaction
from .failures import MAX_DETAIL_BYTES, encode_exception
from .project_writes import ProjectWrites, has_project_database
from .values import FAILED, StepCipher

if TYPE_CHECKING:
    from ..context import JobContext

T = TypeVar("T")

#: Tries to update a job whose row is locked (by a heartbeat, say), and the seconds between them.
_RESET_TRIES: Final = 20
_RESET_PAUSE: Final = 0.01

#: Failures are stored with details until all steps take this many bytes. The rest is for results.
_DETAILS_UNTIL_BYTES: Final = 8 * MAX_DETAIL_BYTES


class Records:
    """Reads and writes the steps of one attempt.

    Args:
        on_saved: Called with each step whose result or error has been stored.

    Attributes:
        steps: The steps that this attempt has read or written, by name.
        is_loaded: Whether ``steps`` matches the database.
        last_position: The highest so far. Steps are numbered in the order they are reached.
        size: The bytes that the stored steps take.
        unfinished_count: How many steps and waits were open or had stopped early at the last read.
        is_cancel_requested: Whether the job's row had such a request when a step was last saved.
        has_partial_failure: Whether a part of a recorded exception could not be stored.
    """

    def __init__(self, context: JobContext, on_saved: Callable[[Step], None]) -> None:
        self.job_id = context.id
        self.fence_token = context._fence_token
        self.context = context
        self.steps: dict[str, Step] = {}
        # On a job's first claim, there is nothing to read.
        self.is_loaded = context.claims == 1
        self.last_position = 0
        self.size = 0
        self.unfinished_count = 0
        self.is_cancel_requested = False
        self.has_partial_failure = False
        self._on_saved = on_saved
        # Encrypts and decrypts values so that only this job can read them.
        self._cipher = StepCipher(context.id, context.tenant_id)

    @property
    def connection(self) -> BaseDatabaseWrapper:
        """This thread's connection to the job's database."""
        return connections[self.context.database]

    def list_steps(self) -> list[Step]:
        """Return a copy of ``steps``, to which another thread may be adding."""
        return list(self.steps.values())

    def finish(self, step: Step, text: str, started: float | None = None) -> Step:
        """Record and return a finished step.

        ``text`` is its encoded result, and ``started`` is the ``perf_counter()`` when it began.
        """
        step = replace(step, result=self._encrypt(step, text))
        save = partial(self._save, step, started)
        try:
            self.persist(save)
        except Error as error:
            if is_unavailable(error):
                # The step is done, so record it on a new connection. Still raise, because the
                # handler can't go on without the state of its old session.
                self.connection.close()
                self.persist(save)
            raise
        return self._note(step)

    def finish_atomically(
        self,
        step: Step,
        function: Callable[[], str],
        started: float,
        repeat: Callable[[], object],
    ) -> Step:
        """Like ``finish``, in one transaction with the function that returns the text.

        ``repeat`` suspends the job, so that the step runs again.
        """
        self.persist(self.connection.ensure_connection)
        handler_transaction = HandlerTransaction(self.context)
        session = self.connection.connection
        project = ProjectWrites(self, step.name) if has_project_database() else None
        try:
            with handler_transaction.open():
                text = project.call(function) if project else function()
                step = replace(step, result=self._encrypt(step, text))
                handler_transaction.note_returned()
                self._save(step, started, send=run_as_record)
        except ERRORS_AND_OUTCOMES as error:
            # If the project's writes may have been committed, the handler must not take the step
            # for failed. A replay finds it either recorded or marked.
            is_in_doubt = project and project.is_marked and not handler_transaction.is_committed
            # After a conflict with another transaction, run the step again without counting it.
            if is_in_doubt or handler_transaction.may_repeat_after(error):
                try:
                    repeat()
                except Suspended as suspension:
                    raise suspension from error
            # The handler can't go on if it has lost the state of its session, such as an advisory
            # lock. A connection remembers the session in which such state was set.
            if session is getattr(self.connection, "pgjobs_changed_session", None):
                raise
            # Go on only if the connection was lost while recording or committing.
            if not (handler_transaction.is_recording and is_unavailable(error)):
                raise
            # The commit may have succeeded and only its response been lost, so ask the database.
            if not self.has_finished(step):
                raise
        self._note(step)
        if project and project.hook_error:
            raise project.hook_error
        return step

    def save_failure(self, step: Step, error: BaseException, **notes: bool) -> None:
        """Store a step's error, along with ``notes``.

        A replay raises the error in two cases: the step's result is FAILED, or the note
        ``is_held`` says that the handler has yet to receive it. Only then is it stored with its
        details (see failures.py). Otherwise it is only for operators to see.
        """
        is_replayed = step.result == FAILED or "is_held" in notes
        has_room = is_replayed and self.size < _DETAILS_UNTIL_BYTES
        stored = encode_exception(error, MAX_DETAIL_BYTES if has_room else 0)
        self.write(replace(step, error=self._encrypt(step, encode(stored | notes))))
        self.has_partial_failure |= step.result == FAILED and stored["is_partial"]

    def write(self, step: Step) -> None:
        """Store a step as it is. Without a result, a replay runs it again."""
        self.persist(partial(self._save, step, None))
        self._note(step)

    def open(self, step: Step, *, is_unstorable: bool = False, **changes: Any) -> Step:
        """Store and return a step without an outcome, with ``changes`` to its fields.

        ``is_unstorable`` notes that its function has succeeded, but the result can't be stored.
        """
        step = replace(
            step, result=None, error=None, stopped_early=False, is_unreached=False, **changes
        )
        self.persist(partial(self._write_open_step, step, is_unstorable=is_unstorable))
        self.steps[step.name] = step
        return step

    def mark(self, statement: Callable[..., None], *arguments: object) -> None:
        """Write a mark that only informs operators, so its failure must not end the attempt.

        ``statement`` is a function of store/steps/step_marks.py.
        """
        with suppress(Error):
            self.persist(
                lambda: statement(self.connection, self.job_id, self.fence_token, *arguments)
            )

    def has_finished(self, step: Step) -> bool:
        """Ask the database whether a step has its result."""
        self.load()
        return step.name in self.steps and self.steps[step.name].result is not None

    def is_breaker_open(self) -> bool:
        """Ask the database whether the job's circuit breaker excuses a failure."""
        breaker_key = self.context._breaker
        return self.persist(lambda: is_breaker_open(self.connection, self.job_id, breaker_key))

    def persist(self, query: Callable[[], T]) -> T:
        """Run a query that is safe to repeat, waiting for the end of an outage if necessary."""
        return retry_through_outage(self.context, query)

    def read(self, step: Step) -> Any:
        """Return the result of a finished step."""
        return self._cipher.read(step.name, step.result or "null")

    def decrypt(self, name: str, stored: str) -> Any:
        """Return a stored value of this job as parsed JSON."""
        return self._cipher.decrypt(name, stored)

    def lost(self) -> LeaseLost:
        """Return the error for a write that the fencing check has rejected."""
        return LeaseLost(
            f"The lease of job {self.job_id} was lost, so this attempt can no longer record "
            "steps. The next attempt continues after the last recorded step.",
            job_id=self.job_id,
            fence_token=self.fence_token,
        )

    def load(self) -> None:
        """Read the job's steps from the database, or raise LeaseLost."""
        self.persist(self._load)

    def _load(self) -> None:
        # Taking over the job's cursor fences off earlier attempts: it waits for a step that one of
        # them is committing, and makes their later writes fail.
        if not take_cursor(self.connection, self.job_id, self.fence_token):
            raise self.lost()
        self.steps = {step.name: step for step in read_steps(self.connection, self.job_id)}
        positions = (step.position for step in self.steps.values())
        self.last_position = max([self.last_position, *positions])
        self.size = sum(step.size for step in self.steps.values())
        self.unfinished_count = sum(
            step.result is None or step.stopped_early for step in self.steps.values()
        )
        self.is_loaded = True

    @cached_property
    def _encrypts(self) -> bool:
        """Whether this job's steps are encrypted. Finding out may decrypt its arguments."""
        return should_encrypt_values(self.context.name, self.context._encrypted_payload)  # noqa: SLF001

    def _encrypt(self, step: Step, text: str) -> str:
        return self._cipher.encrypt(step.name, text, encrypts=self._encrypts)

    def _write_open_step(self, step: Step, *, is_unstorable: bool = False) -> None:
        if not open_step(
            self.connection, self.job_id, self.fence_token, step, is_unstorable=is_unstorable
        ):
            raise self.lost()

    def _save(self, step: Step, started: float | None, *, send: Send = run) -> None:
        """Write a step. If it has an outcome, give the job its full ``max_attempts`` again."""
        connection = self.connection
        duration = timedelta(seconds=0 if started is None else time.perf_counter() - started)
        if step.result is not None and step.kind != PATCH and (output := self.context._output):
            # A recorded step doesn't run again, so its text must survive a crash too.
            output.close_sections(except_after_step=step.position)
            output.flush()
        # If an earlier attempt has failed, the attempts are reset below. Do both writes in one
        # transaction, so that a crash can't separate them.
        needs_transaction = self.context.attempt > 1 and not connection.in_atomic_block
        with transaction.atomic(using=connection.alias) if needs_transaction else nullcontext():
            saved = save_step(connection, self.job_id, self.fence_token, step, duration, send=send)
            if saved is None:
                raise self.lost()
            self.is_cancel_requested = saved.cancel_requested
            # The job has used attempts, which it gets back now that a step has an outcome.
            if saved.has_failures and step.result is not None:
                with skip_on_serialization_failure(connection):
                    self._reset_attempts()
                    return
                # We get here only if the reset hit a serialization failure, because the job's row
                # has changed since this transaction's snapshot. Do it after the commit.
                reset = partial(self.persist, self._reset_attempts)
                transaction.on_commit(reset, using=connection.alias)

    def _reset_attempts(self) -> None:
        """Give the job its full ``max_attempts`` again, because a step has an outcome."""
        # This transaction holds other locks, so it must not wait for the job's row. If every try
        # finds the row locked, the next step resets the attempts.
        for _ in range(_RESET_TRIES):
            if reset_attempts(self.connection, self.job_id, self.fence_token):
                return
            time.sleep(_RESET_PAUSE)

    def _note(self, step: Step) -> Step:
        """Update this object's copy after a step has been stored, and return the step."""
        self.steps[step.name] = step
        self.size += step.size
        self._on_saved(step)
        return step
