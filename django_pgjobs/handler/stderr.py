"""A failed program's error: its arguments and stderr go into the traceback, not the message."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from subprocess import CalledProcessError, TimeoutExpired
from textwrap import indent
from typing import Any, Final

from ..definitions.privacy.masking import mask_text
from .context import JobContext
from .errors import MAX_MESSAGE, MAX_TRACEBACK, error_chain, error_message_text, storable
from .privacy import is_private_attempt

#: How much of the end of stderr is kept. More is masked first, so that the cut exposes no secret.
_KEPT_CHARACTERS: Final = 2_000
_MASKED_CHARACTERS: Final = 16_000

#: The first word of a command, unless it is shell syntax such as ``PASSWORD=…``.
_PROGRAM: Final = re.compile(r"[\w./+-]+(?=\s|$)")


def message_without_arguments(error: BaseException) -> str:
    """Return an error's message, with only the program's name in place of a command line.

    Arguments can be secret, and sites show the message to their users. The traceback has them.
    """
    if isinstance(error, CalledProcessError | TimeoutExpired):
        # A subclass may lack the attribute, or have a __str__() that raises.
        with suppress(Exception):
            text = str(error).replace(
                f"Command '{error.cmd}'", f"Command '{_program_name(error.cmd)}'"
            )
            return storable(text, MAX_MESSAGE)
    return error_message_text(error)


def _program_name(command: Any) -> str:
    start = command[0] if isinstance(command, list | tuple) else command
    match = _PROGRAM.match(os.fsdecode(start))
    return match[0] if match else "…"


def with_stderr(traceback: str, error: BaseException, context: JobContext) -> str:
    """Return an error's traceback, and the stderr of the program that caused it, if any.

    It is for operators, so it stays out of the error's message, which sites show to their users.
    """
    stderr = _find_stderr(error)
    # Programs quote their input, and errors are stored and shown in plain text.
    if stderr and not is_private_attempt(context):
        # The prefix keeps a Python program's frames from being read as the job's.
        stderr = indent(mask_text(stderr), "stderr: ")
        cut = "stderr: …" if len(stderr) > _KEPT_CHARACTERS else ""
        traceback = f"{traceback.rstrip()}\n{cut}{stderr[-_KEPT_CHARACTERS:]}"
    return storable(traceback, MAX_TRACEBACK)


def _find_stderr(error: BaseException) -> str:
    for cause in error_chain(error):
        if isinstance(cause, CalledProcessError | TimeoutExpired):
            stderr = getattr(cause, "stderr", None)
            if isinstance(stderr, bytes | bytearray):
                stderr = stderr[-_MASKED_CHARACTERS:].decode(errors="replace")
            if isinstance(stderr, str):
                return stderr[-_MASKED_CHARACTERS:].strip()
        # "raise … from None" hides the rest of the chain on purpose.
        is_raised_from_none = cause.__suppress_context__ and cause.__cause__ is None
        if is_raised_from_none and cause.__context__ is not None:
            break
    return ""
