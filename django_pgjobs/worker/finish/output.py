"""Output writer: store the text of all handlers in batches, in the finisher's thread.

An attempt's *output* is the text that its handler writes for users to read. It is stored in
numbered rows, called *pieces*. Each belongs to a *section*: the text written in one step of a
workflow, or after that step. A job without steps has a single section.

A section is *closed* once the workflow has moved past it, so that a replay doesn't store its text
again. A handler may also *discard* a section, which deletes its text. Both are recorded as pieces.
"""

from __future__ import annotations

import logging
import threading
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from itertools import accumulate, groupby
from operator import attrgetter, itemgetter
from time import monotonic
from typing import Final
from weakref import WeakKeyDictionary

import psycopg
from psycopg.errors import InsufficientPrivilege, UndefinedTable, UntranslatableCharacter

from ...handler.encryption import OUTPUT
from ...handler.errors import as_ascii, escaped
from ...handler.output import FLUSH_WITHIN, MAX_OUTPUT, Output, Section
from ...store.connections.outage_log import describe
from ...store.connections.outages import is_transient
from ...store.connections.sessions import Session
from ...store.execute import WorkerId
from ...store.finish.output import NewPiece, append_output, discard_output, resume_output
from ..outages import PoisonRowDetector

logger = logging.getLogger("django_pgjobs.worker")

#: Seconds between batches, unless a step or an outcome is waiting for its text.
SAVE_EVERY: Final = 0.15

Writes = list[tuple[Section, str]]


@dataclass(slots=True)
class _Stream:
    """The state of one attempt's stored output.

    Attributes:
        size: How many characters are stored, including those kept from earlier attempts.
        closed: The positions of the steps whose following section an earlier attempt has closed.
        is_rejected: The database has rejected some of the text, so the rest is dropped.
        sizes: The characters in each section, because discarding a section frees its room.
        truncated: The sections that have hit the size limit. They are tracked separately, so that
            discarding one doesn't hide another's truncation.

    A section's key is its step's position, and whether the text is in that step or after it.
    """

    size: int = 0
    closed: set[int] = field(default_factory=set)
    last_piece_number: int = 0
    is_rejected: bool = False
    sizes: Counter[tuple[int, bool]] = field(default_factory=Counter)
    truncated: set[tuple[int, bool]] = field(default_factory=set)

    def build_pieces(self, output: Output, writes: Writes) -> Iterator[NewPiece]:
        """Merge writes into rows, without the text that is replayed or over the limit."""
        for section, run in groupby(writes, itemgetter(0)):
            key = section.step, section.in_step
            # An earlier attempt has stored this text, and the replay is writing it again.
            if not section.in_step and section.step in self.closed:
                continue
            if section.is_discard:
                self.size -= self.sizes.pop(key, 0)
                self.truncated.discard(key)
            # After a rejection or a truncation, store only the piece that closes the section.
            elif (self.is_rejected or key in self.truncated) and not section.is_closed:
                continue
            full_text = escaped("".join(text for _, text in run))
            text = full_text[: max(MAX_OUTPUT - self.size, 0)]
            is_cut = len(text) < len(full_text)
            if is_cut:
                self.truncated.add(key)
            self.size += len(text)
            self.sizes[key] += len(text)
            self.last_piece_number += 1
            piece = NewPiece(
                *output.key, self.last_piece_number, *key, section.is_closed, is_cut, text
            )
            piece.is_discard = section.is_discard
            if output.encrypts and text:
                piece.text = OUTPUT.dumps(piece.id, text)
                piece.plain_length = len(text)
            yield piece


class OutputWriter:
    """A worker's ``OutputSink``. ``wake`` makes the finisher look at ``due_in`` again."""

    def __init__(self, session: Session, worker_id: WorkerId, wake: Callable[[], None]) -> None:
        self._session = session
        self._worker_id = worker_id
        self._wake = wake
        # Turns rows that keep ending the connection into an error that isn't retried.
        self._poison_rows = PoisonRowDetector(
            session, lambda connection: append_output(connection, [], worker_id=worker_id)
        )
        # Handlers take no lock here: a timeout could interrupt one that holds it.
        self._queued: deque[tuple[Output, Section, str]] = deque()
        # One lock for each caller of flush(), which save() releases.
        self._flush_waiters: deque[threading.Lock] = deque()
        self._finisher_is_notified = False
        self._due_at = 0.0
        self._streams: WeakKeyDictionary[Output, _Stream] = WeakKeyDictionary()
        # The writes that save() has taken from the queue, and the pieces built from them. After an
        # error, both keep their contents for the next try. Pieces keep their numbers, so none is
        # stored twice.
        self._unsaved_writes: defaultdict[Output, Writes] = defaultdict(list)
        self._pieces: list[NewPiece] = []

    def add(self, output: Output, section: Section, text: str) -> None:
        """Queue text."""
        self._queued.append((output, section, text))
        if not self._finisher_is_notified:
            self._finisher_is_notified = True
            self._wake()

    def flush(self) -> bool:
        """Wait until the queued text is stored. Return False if that takes too long."""
        is_stored = threading.Lock()
        is_stored.acquire()
        self._flush_waiters.append(is_stored)
        self._wake()
        return is_stored.acquire(timeout=FLUSH_WITHIN)

    def due_in(self) -> float | None:
        """Return the seconds until ``save`` is due. After None, new text calls ``wake``."""
        # Cleared before the queue is checked, so that no text goes unnoticed.
        self._finisher_is_notified = False
        if not (self._queued or self._flush_waiters or self._unsaved_writes):
            return None
        self._finisher_is_notified = True
        if self._flush_waiters or self._unsaved_writes:
            return 0.0
        return max(0.0, self._due_at - monotonic())

    def save(self) -> None:
        """Store the queued text. After a transient error, the next call does so."""
        waiting = len(self._flush_waiters)
        for _ in range(len(self._queued)):
            output, section, text = self._queued.popleft()
            self._unsaved_writes[output].append((section, text))
        try:
            with self._session.lock, self._poison_rows.watch():
                self._create_streams()
                self._append()
        except psycopg.Error as error:
            # A missing grant or migration must not hold up the outcomes of all jobs.
            is_not_set_up = isinstance(error, InsufficientPrivilege | UndefinedTable)
            if is_transient(error) and not is_not_set_up:
                raise
            self._give_up(error)
        self._unsaved_writes.clear()
        self._pieces.clear()
        self._due_at = monotonic() + SAVE_EVERY
        for _ in range(waiting):
            self._flush_waiters.popleft().release()

    def _create_streams(self) -> None:
        """Create the state of each new attempt. A retry starts from what is already stored."""
        # An output's key is its job ID and its fencing token.
        new_outputs = {
            output.key[1]: output for output in self._unsaved_writes if output not in self._streams
        }
        retried_keys = [output.key for output in new_outputs.values() if output.claims > 1]
        if retried_keys:
            connection = self._session.connection
            for kept in resume_output(connection, retried_keys, worker_id=self._worker_id):
                output = new_outputs[kept.fence_token]
                self._streams[output] = _Stream(size=kept.size, closed=set(kept.closed))
        for output in new_outputs.values():
            self._streams.setdefault(output, _Stream())

    def _append(self) -> None:
        """Turn the taken writes into pieces, and insert them."""
        for output, writes in self._unsaved_writes.items():
            self._pieces += self._streams[output].build_pieces(output, writes)
            writes.clear()
        self._discard()
        while self._pieces:
            # Insert up to MAX_OUTPUT characters at once. All of the pieces together could exceed
            # the size limit of a parameter.
            sizes = accumulate(len(piece.text) for piece in self._pieces)
            count = max(1, sum(size <= MAX_OUTPUT for size in sizes))
            self._insert(self._pieces[:count])
            del self._pieces[:count]

    def _discard(self) -> None:
        """Delete the text of discarded sections, both in the database and among the new pieces.

        This comes before the piece that marks the discard is stored, because readers count their
        rows again when they see that mark.
        """
        section_key = attrgetter("fence_token", "step", "in_step")
        marks = {section_key(piece): piece for piece in self._pieces if piece.is_discard}
        if not marks:
            return
        discard_output(self._session.connection, [*marks.values()], worker_id=self._worker_id)
        remaining = []
        for piece in self._pieces:
            mark = marks.get(section_key(piece))
            if mark is None or piece.number >= mark.number:
                remaining.append(piece)
        self._pieces = remaining

    def _insert(self, pieces: list[NewPiece]) -> None:
        try:
            append_output(self._session.connection, pieces, worker_id=self._worker_id)
        except UntranslatableCharacter:
            pieces = [replace(piece, text=as_ascii(piece.text)) for piece in pieces]
            append_output(self._session.connection, pieces, worker_id=self._worker_id)

    def _give_up(self, error: psycopg.Error) -> None:
        """Drop the rest of these attempts' text, which would have a gap. Their jobs go on."""
        self._session.note_error(error)
        for output in self._unsaved_writes:
            self._streams.setdefault(output, _Stream()).is_rejected = True
        ids = sorted(output.key[0] for output in self._unsaved_writes)
        # The error's details may quote the text.
        logger.error("The database rejected the output of jobs %s: %s", ids, describe(error))
