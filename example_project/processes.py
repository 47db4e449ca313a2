"""Start and stop the shop's ``manage.py`` commands as child processes."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from math import inf
from pathlib import Path
from threading import Timer
from types import FrameType
from typing import Final
from urllib.error import URLError
from urllib.request import urlopen

from tools.machine import LOOPBACK, free_port

MANAGE: Final = Path(__file__).parent / "manage.py"


@contextmanager
def command(
    *arguments: str, log: Path | None = None, **variables: str
) -> Iterator[subprocess.Popen[bytes]]:
    """Run a management command in a child process. On exit, stop it and wait for it.

    Args:
        arguments: the arguments to ``manage.py``.
        log: a file for its output. Defaults to the terminal.
        variables: additions to its environment.
    """
    output = log.open("ab") if log else None
    process = subprocess.Popen(
        [sys.executable, str(MANAGE), *arguments],
        env=os.environ | variables,
        stdin=subprocess.DEVNULL,
        stdout=output,
        stderr=subprocess.STDOUT if output else None,
        # Ctrl-C reaches this process, which then stops the others in order.
        start_new_session=True,
    )
    if output:
        output.close()
    try:
        yield process
    finally:
        stop(process)


def stop(process: subprocess.Popen[bytes]) -> int:
    """Stop a process gracefully, kill it if that times out, and return its exit status."""
    if process.poll() is None:
        process.terminate()
    try:
        return process.wait(timeout=15)
    except subprocess.TimeoutExpired:
        process.kill()
        return process.wait()


@contextmanager
def website(log: Path | None = None) -> Iterator[str]:
    """Run the shop's web server in a child process, and yield its URL once it responds.

    Args:
        log: a file for its output. Defaults to the terminal.

    Raises:
        ChildProcessError: it did not start.
    """
    port = free_port()
    url = f"http://{LOOPBACK}:{port}"
    server = ("runserver", "--noreload", f"{LOOPBACK}:{port}")
    with command(*server, log=log, SHOP_CONNECTION_POOL="on") as process:
        wait_until(lambda: _responds(url, process), "the web server to respond", seconds=30)
        yield url


def _responds(url: str, process: subprocess.Popen[bytes]) -> bool:
    if process.poll() is not None:
        raise ChildProcessError(f"The web server exited with status {process.returncode}.")
    try:
        with urlopen(url, timeout=5) as response:  # noqa: S310 - our own server
            return bool(response.status == 200)
    except URLError:
        return False


def wait_until(condition: Callable[[], bool], what: str, *, seconds: float) -> None:
    """Wait until a condition is true.

    Raises:
        TimeoutError: it is still false after ``seconds``.
    """
    end = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > end:
            raise TimeoutError(f"Timed out after {seconds:.0f} seconds waiting for {what}.")
        time.sleep(0.1)


def stop_on_terminate() -> None:
    """Treat SIGTERM like Ctrl-C, so that this process stops its children before it exits.

    A second signal within half a second is ignored: timeout(1) signals this process and then its
    process group, and the second signal must not interrupt the cleanup.
    """
    last = -inf

    def interrupt(number: int, frame: FrameType | None) -> None:
        nonlocal last
        if time.monotonic() - last >= 0.5:
            last = time.monotonic()
            raise KeyboardInterrupt

    def interrupt_again(lost: sys.UnraisableHookArgs) -> None:
        nonlocal last
        if lost.exc_type is not KeyboardInterrupt:
            sys.__unraisablehook__(lost)
            return
        # Python ignores exceptions raised in a finalizer or in this hook, so signal again later.
        last = -inf
        Timer(0.1, os.kill, (os.getpid(), signal.SIGINT)).start()

    sys.unraisablehook = interrupt_again
    signal.signal(signal.SIGTERM, interrupt)
    # A command that a shell starts in the background ignores SIGINT by default.
    signal.signal(signal.SIGINT, interrupt)


def use(database_url: str, smtp_port: int) -> None:
    """Point this process and its children at a database and a mail server."""
    os.environ["DJANGO_SETTINGS_MODULE"] = "example_project.settings"
    os.environ["DATABASE_URL"] = database_url
    os.environ["EMAIL_PORT"] = str(smtp_port)
