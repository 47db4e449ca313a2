"""The person at the terminal: their account, confirmation, a progress bar and Ctrl-C."""

from __future__ import annotations

import getpass
import signal
import socket
import threading
from argparse import ArgumentParser
from collections.abc import Iterator
from contextlib import contextmanager
from shutil import get_terminal_size
from typing import Final

from django.core.management.base import CommandError, OutputWrapper

from ..operations.access.system_actors import SystemActor
from ..utils.terminal import progress_listener
from .standard_input import BYTE_ORDER_MARK

_BAR_WIDTH: Final = 20


def add_no_input_option(parser: ArgumentParser) -> None:
    """Add ``--no-input``, in both of Django's spellings."""
    parser.add_argument(
        "--no-input", "--noinput", action="store_true", help="Don't ask for confirmation."
    )


def ask_to_confirm(question: str) -> None:
    """Ask a question, and raise CommandError unless the answer is yes."""
    try:
        answer = input(f"{question} [yes/no] ")
    except EOFError:
        raise CommandError("Can't ask for confirmation. Use --no-input to skip it.") from None
    except KeyboardInterrupt as interrupt:
        interrupt.add_note("Nothing was changed.")
        raise
    if answer.lstrip(BYTE_ORDER_MARK).strip().lower() not in {"yes", "y"}:
        raise CommandError("Not confirmed. Nothing was changed.")


class _ProgressBar:
    """One line on a terminal that shows the latest step. Elsewhere it prints nothing."""

    def __init__(self, out: OutputWrapper) -> None:
        self._out = out
        self.text = ""

    def update(self, step: str, done: int | None, total: int | None) -> None:
        self.text = step
        bar = ""
        if done is not None:
            self.text += f": {done:,}"
            if total:
                self.text += f" of {total:,}"
                share = min(done / total, 1)
                filled = "#" * int(share * _BAR_WIDTH)
                bar = f"[{filled.ljust(_BAR_WIDTH, '-')}] {share:4.0%} "
        self.draw(bar + self.text)

    def draw(self, line: str) -> None:
        if self._out.isatty():
            # A line that wraps can't be overwritten.
            line = line[: get_terminal_size().columns - 1]
            # Return to the start of the line, write it without color, and clear the rest.
            self._out.write(f"\r{line}\x1b[K", style_func=str, ending="")
            self._out.flush()


@contextmanager
def showing_progress(out: OutputWrapper, if_interrupted: str) -> Iterator[None]:
    """Show what ``note_progress`` reports. After Ctrl-C, say how far it got and what to do."""
    bar = _ProgressBar(out)
    token = progress_listener.set(bar.update)
    try:
        yield
    except KeyboardInterrupt as interrupt:
        interrupt.add_note(f"{bar.text}. {if_interrupted}" if bar.text else if_interrupted)
        raise
    finally:
        progress_listener.reset(token)
        bar.draw("")


@contextmanager
def uninterrupted() -> Iterator[None]:
    """Delay Ctrl-C until the block has ended. A second Ctrl-C interrupts it immediately."""
    if (
        threading.current_thread() is not threading.main_thread()
        or signal.getsignal(signal.SIGINT) is not signal.default_int_handler
    ):
        yield
        return
    # The first Ctrl-C only puts Python's handler back, so that the second one interrupts. Finding
    # that handler in place after the block therefore means that Ctrl-C was pressed.
    signal.signal(signal.SIGINT, lambda *_: _restore_interrupt())
    try:
        yield
    finally:
        was_pressed = _restore_interrupt() is signal.default_int_handler
    if was_pressed:
        raise KeyboardInterrupt


def _restore_interrupt() -> object:
    """Install Python's default handler for Ctrl-C, and return the previous one."""
    return signal.signal(signal.SIGINT, signal.default_int_handler)


def shell_user() -> SystemActor:
    """Return the operating system's user as an actor with all permissions."""
    try:
        name = getpass.getuser()
    except (KeyError, OSError):
        # A container may run under a numeric user id that has no name.
        name = "somebody"
    return SystemActor(name=f"{name}@{socket.gethostname()}")
