"""Live output, on the handler's side. docs/internals/output.md describes the whole path."""

from __future__ import annotations

from typing import Final, NamedTuple, Protocol

from ...store.execute import FenceToken, JobId

#: The size limit of a job's output, in characters.
MAX_OUTPUT: Final = 1_000_000

#: Seconds that a handler waits for its text to be stored. It can't wait forever: behind a pooler,
#: its transaction may hold the server connection that the worker needs for that.
FLUSH_WITHIN: Final = 2.0


class Section(NamedTuple):
    """Where in a workflow text was written. See schema/tables/steps.sql."""

    step: int = 0
    in_step: bool = False
    is_closed: bool = False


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
        self, sink: OutputSink, key: tuple[int, int], claims: int, *, seals: bool = False
    ) -> None:
        self.seals = seals
        self.key, self.claims = (JobId(key[0]), FenceToken(key[1])), claims
        self._sink = sink
        self._open: set[Section] = set()
        self._writes = self._flushed = 0
        # This only bounds memory. The worker applies the limit, after dropping replayed text.
        self._room = 2 * MAX_OUTPUT

    def write(self, section: Section, text: str) -> None:
        """Append text."""
        text = text[: max(self._room, 0)]
        if text or section.is_closed:
            self._room -= len(text)
            self._sink.add(self, section, text)
            self._writes += 1
            if text and not section.in_step:
                self._open.add(section)

    def close_sections(self, *, but_after: int | None = None) -> None:
        """Keep the text that was written between steps, so that a replay doesn't repeat it."""
        for section in list(self._open):
            if section.step != but_after:
                self._open.discard(section)
                self.write(section._replace(is_closed=True), "")

    def flush(self) -> bool:
        """Wait until the text so far is stored, and return whether it is."""
        if (writes := self._writes) > self._flushed and self._sink.flush():
            self._flushed = writes
        return self._flushed >= writes
