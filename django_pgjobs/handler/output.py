"""Live output, on the handler's side. docs/internals/output.md describes the whole path.

A workflow's output is divided into *sections*: one for the text written during each step, and one
for the text between that step and the next. ``Output`` passes text to the worker's *sink*, which
stores it. It also passes two kinds of *marks*, as writes without text:

- *Close* a section between steps, once the workflow has moved past it. Its text then survives a
  retry. The replay runs that code again, and the worker drops the repeated text.
- *Discard* a section: delete its text.
"""

from __future__ import annotations

from typing import Final, NamedTuple, Protocol

from ..store.execute import FenceToken, JobId

#: The size limit of a job's output, in characters.
MAX_OUTPUT: Final = 1_000_000

#: Characters that an attempt may discard. They take memory until the worker has caught up.
_MAX_DISCARDED: Final = 10 * MAX_OUTPUT

#: Seconds that a handler waits for its text to be stored. It can't wait forever: behind a pooler,
#: its transaction may hold the server connection that the worker needs for that.
FLUSH_WITHIN: Final = 2.0


class Section(NamedTuple):
    """Where in a workflow text was written. See schema/tables/steps.sql."""

    # The position of the step that the text is inside or after, or 0 before the first step.
    step: int = 0
    in_step: bool = False
    # These two aren't part of the location. Each turns a write into a mark.
    is_closed: bool = False
    is_discard: bool = False


#: The only section of a job without steps.
START: Final = Section()


class OutputSink(Protocol):
    """Takes the text of all handlers in a process. Any thread may call it."""

    def add(self, output: Output, section: Section, text: str) -> None:
        """Queue text, without blocking."""

    def flush(self) -> bool:
        """Wait until the queued text is stored. Return False after ``FLUSH_WITHIN``."""
        ...


class Output:
    """What one attempt writes. ``key`` is the job's id and the fencing token."""

    def __init__(
        self, sink: OutputSink, key: tuple[int, int], claims: int, *, encrypts: bool = False
    ) -> None:
        self.encrypts = encrypts
        self.key = (JobId(key[0]), FenceToken(key[1]))
        # How often the job has been claimed. Above 1, the worker looks for earlier output.
        self.claims = claims
        self._sink = sink
        # The sections between steps that have text, and are yet to be closed.
        self._open_sections: set[Section] = set()
        self._write_count = 0
        self._flushed_write_count = 0
        # This only bounds memory. The worker applies MAX_OUTPUT after it has dropped the text that
        # a replay repeats, so leave room for both that text and new text.
        self._characters_left = 2 * MAX_OUTPUT
        # The characters written to each section, by its (step, in_step).
        self._sizes: dict[tuple[int, bool], int] = {}
        self._discarded_characters = 0

    def write(self, section: Section, text: str) -> None:
        """Append text, or a mark that the section is closed or discarded."""
        location = (section.step, section.in_step)
        size = self._sizes.get(location, 0)
        # Discarded text no longer counts toward the size limits.
        if section.is_discard:
            self._characters_left += size
            self._discarded_characters += size
            size = 0
        # Cut the text at the limits. Keep one character more than MAX_OUTPUT, which tells the
        # worker that the text was cut.
        allowed_length = min(self._characters_left, MAX_OUTPUT + 1 - size)
        text = text[: max(allowed_length, 0)]
        if text or section.is_closed or section.is_discard:
            self._characters_left -= len(text)
            self._sizes[location] = size + len(text)
            self._sink.add(self, section, text)
            self._write_count += 1
            if text and not section.in_step:
                self._open_sections.add(section)

    def discard(self, section: Section) -> None:
        """Delete a section's text, including that of earlier attempts."""
        # 0 means already discarded. A section with no entry may have text from an earlier attempt.
        if self._sizes.get((section.step, section.in_step)) == 0:
            return
        if self._discarded_characters >= _MAX_DISCARDED:
            raise RuntimeError(
                f"Job {self.key[0]} has discarded {_MAX_DISCARDED:,} characters of output, the "
                "limit for one attempt. Write only the new text, instead of replacing all of it."
            )
        self.write(section._replace(is_discard=True), "")

    def close_sections(self, *, except_after_step: int | None = None) -> None:
        """Close the sections between steps, except the one after ``except_after_step``."""
        for section in list(self._open_sections):
            if section.step != except_after_step:
                self._open_sections.discard(section)
                self.write(section._replace(is_closed=True), "")

    def flush(self) -> bool:
        """Wait until the text so far is stored, and return whether it is."""
        if (writes := self._write_count) > self._flushed_write_count and self._sink.flush():
            self._flushed_write_count = writes
        return self._flushed_write_count >= writes
