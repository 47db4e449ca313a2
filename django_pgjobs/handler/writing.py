"""The methods of ``JobContext`` for live output."""

from __future__ import annotations

from .output import START, Output, Section
from .progress import evaluate_text
from .steps.journal import Journal
from .timeouts import TimeoutExtension


class BaseWriter:
    """Live output, with enough of a file's interface for ``print``."""

    __slots__ = ()

    _journal: Journal | None
    _timeout_extension: TimeoutExtension

    def _open_output(self) -> Output | None:
        raise NotImplementedError

    def _is_foreign_thread(self) -> bool:
        raise NotImplementedError

    def _section(self) -> Section | None:
        if self._journal is None:
            return START
        return self._journal.section(is_foreign_thread=self._is_foreign_thread())

    def write(self, text: str) -> None:
        """Append text to the job's live output. It never blocks, so async code can call it too.

        Text beyond 1,000,000 characters is dropped. A retry starts the output over, but a workflow
        keeps the text up to its last finished step.

        Raises:
            TypeError: The text is not a string.
        """
        text = text if type(text) is str else evaluate_text(text, "Output")
        self._timeout_extension.note_progress()
        if (section := self._section()) and (output := self._open_output()):
            output.write(section, text)

    def flush(self) -> None:
        """Do nothing: the worker saves output by itself. ``print(flush=True)`` calls this."""

    def discard_output(self) -> None:
        """Delete the text so far, before a fallback writes its own. Readers get ``is_restart``.

        Inside a step, it deletes that step's text. Between steps, it deletes the text since the
        last step, and that of all failed steps. Like ``write``, it never blocks.

        Raises:
            RuntimeError: This attempt has already discarded 10,000,000 characters.
        """
        if (section := self._section()) and (output := self._open_output()):
            output.discard(section)
            if self._journal and not section.in_step:
                for position in list(self._journal.failed_positions):
                    output.discard(Section(position, in_step=True))
