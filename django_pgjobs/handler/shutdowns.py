"""Shutdowns: recognize a failure that the signal of a deploy has caused.

Some platforms signal every process, in no particular order. So a job's subprocess may die a moment
before its worker begins to stop. After such a failure, the attempt waits for the worker's signal.

A *program* is a subprocess that the handler has started. A *free retry* doesn't use an attempt.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from concurrent.futures import BrokenExecutor
from contextlib import suppress
from time import sleep
from typing import TYPE_CHECKING, Final

from ..outcomes import ERRORS_AND_OUTCOMES
from .errors import error_chain
from .free_retries import SHUTDOWN, next_free_retry

if TYPE_CHECKING:
    from .context import JobContext

#: The seconds by which a signal may reach a program before it reaches the worker.
SIGNAL_SPREAD: Final = 2.0

#: SIGHUP, SIGINT and SIGTERM, as Python and as a shell report them.
_STOP_SIGNAL_CODES: Final = frozenset({-1, -2, -15, 129, 130, 143})
#: SIGKILL, in the same two forms. It may come from a deploy or from the OOM killer.
_SIGKILL_CODES: Final = frozenset({-9, 137})

#: The exit code of ffmpeg after a signal. Ordinary failures have it too, so the attempt waits only
#: for _AMBIGUOUS_SPREAD seconds.
_AMBIGUOUS_CODE: Final = 255
_AMBIGUOUS_SPREAD: Final = 0.25

#: Functions that return the exit codes of an attempt's programs, because many libraries' errors
#: leave them out.
exit_code_readers: Final[set[Callable[[JobContext], Iterable[int]]]] = set()


def is_caused_by_shutdown(context: JobContext, error: BaseException) -> bool:
    """Return whether a stop signal explains ``error``, and the job gets a free retry for it."""
    return (
        context.is_stopping
        and bool(signal_exit_codes(context, error) - _SIGKILL_CODES)
        and next_free_retry(context, SHUTDOWN).is_allowed
    )


def wait_for_stop_signal(context: JobContext, error: BaseException) -> None:
    """If a signal may explain ``error``, give it time to reach the worker too."""
    stopping = context._stopping  # noqa: SLF001
    if stopping is None or not (codes := signal_exit_codes(context, error)):
        return
    if codes - _SIGKILL_CODES:
        stopping.wait(SIGNAL_SPREAD if codes & _STOP_SIGNAL_CODES else _AMBIGUOUS_SPREAD)
    elif context.is_stopping:
        # After a deploy's SIGKILL, the worker is killed next, and the reaper doesn't count the
        # attempt. If the worker survives this wait, the OOM killer was the cause.
        sleep(SIGNAL_SPREAD)


def signal_exit_codes(context: JobContext, error: BaseException) -> set[int]:
    """Return the exit codes that point to a signal, for a failed job that may run again."""
    was_told_to_stop = context._stop_reason or context._is_cut_short
    if (
        context.max_attempts == 1
        or was_told_to_stop
        or not issubclass(type(error), ERRORS_AND_OUTCOMES)
    ):
        return set()
    codes = {code for read in exit_code_readers for code in read(context)}
    # Inspecting an exception runs the project's code.
    with suppress(Exception):
        for cause in error_chain(error):
            cause_codes = (getattr(cause, name, None) for name in ("returncode", "exit_code"))
            codes.update(code for code in cause_codes if type(code) is int)
            if isinstance(cause, BrokenExecutor):
                codes.add(_AMBIGUOUS_CODE)
    return codes & {*_STOP_SIGNAL_CODES, *_SIGKILL_CODES, _AMBIGUOUS_CODE}
