"""Add a failed program's stderr to a traceback, which otherwise has only its exit code."""

from __future__ import annotations

from subprocess import CalledProcessError, TimeoutExpired
from textwrap import indent
from typing import Final

from ..arguments.masking import mask_text
from ..registry import registry
from ..steps.values import is_encrypted
from .context import JobContext
from .errors import MAX_TRACEBACK, chain_of, storable

#: Characters kept from the end. More are masked first, so that the cut exposes no secret.
_KEPT: Final = 2_000
_MASKED: Final = 16_000


def with_stderr(traceback: str, error: BaseException, context: JobContext) -> str:
    """Return an error's traceback, and the stderr of the program that caused it, if any.

    It is for operators, so it stays out of the error's message, which sites show to their users.
    """
    stderr = _find_stderr(error)
    if stderr and not _has_private_arguments(context):
        # The prefix keeps a Python program's frames from being read as the job's.
        stderr = indent(mask_text(stderr), "stderr: ")
        cut = "stderr: …" if len(stderr) > _KEPT else ""
        traceback = f"{traceback.rstrip()}\n{cut}{stderr[-_KEPT:]}"
    return storable(traceback, MAX_TRACEBACK)


def _has_private_arguments(context: JobContext) -> bool:
    # Programs quote their input, and errors are stored and shown in plain text.
    is_redacted = (definition := registry.peek(context.name)) and definition.redact
    return bool(is_redacted or context._has_encrypted or is_encrypted(context.name))  # noqa: SLF001


def _find_stderr(error: BaseException) -> str:
    for one in chain_of(error):
        if isinstance(one, CalledProcessError | TimeoutExpired):
            stderr = getattr(one, "stderr", None)
            if isinstance(stderr, bytes | bytearray):
                stderr = stderr[-_MASKED:].decode(errors="replace")
            if isinstance(stderr, str):
                return stderr[-_MASKED:].strip()
        if one.__suppress_context__ and one.__cause__ is None and one.__context__ is not None:
            break  # "raise … from None" hides the rest on purpose.
    return ""
