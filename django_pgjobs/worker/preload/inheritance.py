"""Find and handle what a fork would share with its parent by accident, or would lose.

Connections are closed, files are reopened, and sockets, pipes and threads are reported.
"""

from __future__ import annotations

import gc
import io
import os
import re
import socket
import stat
import sys
import threading
import weakref
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Any, Final, NamedTuple

from django.core.cache import caches
from django.db import connections

_DESCRIPTORS: Final = Path("/proc/self/fd")
_THREADS: Final = Path("/proc/self/task")
_STANDARD_STREAMS: Final = (0, 1, 2)


def close_django_connections() -> None:
    """Close the connections, pools and caches that imports have used. Django opens them again."""
    for connection in connections.all(initialized_only=True):
        # The caller of call_command() may be in a transaction.
        if not connection.in_atomic_block:
            connection.close()
            if hasattr(connection, "close_pool"):
                connection.close_pool()
    caches.close_all()
    # The backend for Redis ignores close(), and disconnects when it is collected.
    for alias in caches:
        with suppress(AttributeError):
            del caches[alias]


def explain_open_sockets(ignored: Collection[int] = ()) -> str:
    """Return a message that names the connected stream sockets, or "" if there are none.

    Children that shared such a socket would read each other's replies.
    """
    if not _list_peers(ignored):
        return ""
    gc.collect()
    if not (peers := _list_peers(ignored)):
        return ""
    return (
        f"The project keeps a connection to {', '.join(peers)} open, which all processes would "
        "share. Move whatever contacts that server at import into an on_process_start hook."
    )


def _list_peers(ignored: Collection[int]) -> list[str]:
    sockets = {
        descriptor: status.st_ino
        for descriptor, status in _list_descriptors().items()
        if stat.S_ISSOCK(status.st_mode) and descriptor not in ignored
    }
    # Under systemd, the output goes to a socket, which new interpreters share too.
    standard = {sockets.get(descriptor) for descriptor in _STANDARD_STREAMS}
    peers = {_describe_peer(number) for number, inode in sockets.items() if inode not in standard}
    return sorted(filter(None, peers))


def _describe_peer(descriptor: int) -> str | None:
    with suppress(OSError):
        is_blocking = os.get_blocking(descriptor)
        with socket.socket(fileno=os.dup(descriptor)) as copy:
            # A default timeout makes the copy non-blocking, and the original with it.
            os.set_blocking(descriptor, is_blocking)
            if copy.type != socket.SOCK_STREAM:
                return None
            peer = copy.getpeername()
        if isinstance(peer, tuple):
            return f"{peer[0]} port {peer[1]}"
        return repr(peer) if peer else "an unnamed socket (such as an event loop's)"
    return None


def explain_open_pipes() -> str:
    """Return a message if the project reads from a pipe, or "" if it doesn't.

    Children that shared the pipe would take each other's results.
    """
    if not _reads_from_pipe():
        return ""
    gc.collect()
    if not _reads_from_pipe():
        return ""
    return (
        "The project keeps a pipe open, which all processes would read from. Move whatever "
        "creates a ProcessPoolExecutor, a multiprocessing queue or a subprocess at import into an "
        "on_process_start hook."
    )


def _reads_from_pipe() -> bool:
    pipes = {
        descriptor: status.st_ino
        for descriptor, status in _list_descriptors().items()
        if stat.S_ISFIFO(status.st_mode)
    }
    # These came from whatever has started the worker. Python's own pipes aren't inheritable.
    inherited = {inode for descriptor, inode in pipes.items() if _is_inherited(descriptor)}
    return any(
        _read_access_mode(descriptor) & stat.S_IRUSR
        for descriptor, inode in pipes.items()
        if inode not in inherited
    )


def _is_inherited(descriptor: int) -> bool:
    # Another thread may have closed it.
    with suppress(OSError):
        return os.get_inheritable(descriptor)
    return False


def _read_access_mode(descriptor: int) -> int:
    """Return a mode that says whether a descriptor can read and write, or 0 if it is closed."""
    with suppress(OSError):
        return (_DESCRIPTORS / str(descriptor)).lstat().st_mode
    return 0


def _list_descriptors() -> dict[int, os.stat_result]:
    descriptors = {}
    for link in _DESCRIPTORS.iterdir():
        # One of them was the descriptor for this listing, which is closed by now.
        with suppress(OSError):
            descriptors[int(link.name)] = os.fstat(int(link.name))
    return descriptors


def list_threads() -> list[str]:
    """Return the names of the other Python threads."""
    current = threading.current_thread()
    return [thread.name for thread in threading.enumerate() if thread is not current]


def list_native_threads() -> list[str]:
    """Return the names of the threads that C libraries have started, without their numbers."""
    # After a fork, this thread's native_id attribute may still be the parent's.
    in_python = {threading.get_native_id()}
    in_python.update(thread.native_id or 0 for thread in threading.enumerate())
    # A thread that isn't given a name, such as one of OpenMP, has that of its process.
    process_name = _read_thread_name(os.getpid())
    names = []
    for folder in _THREADS.iterdir():
        thread_id = int(folder.name)
        if thread_id not in in_python and (name := _read_thread_name(thread_id)):
            label = "unnamed" if name == process_name else name.rstrip("-_0123456789")
            names.append(f"{label} (in a C library)")
    return names


def _read_thread_name(thread_id: int) -> str | None:
    # The thread may have ended.
    with suppress(OSError):
        return (_THREADS / str(thread_id) / "comm").read_text("utf-8", "replace").strip()
    return None


def find_lost_threads(before: list[str], after: list[str]) -> list[str]:
    """Return the threads that no fork hook has started again, perhaps under another number."""
    restarted = [re.sub(r"\d+", "", name) for name in after]
    lost = []
    for name in before:
        try:
            restarted.remove(re.sub(r"\d+", "", name))
        except ValueError:
            lost.append(name)
    return lost


class _Reader(NamedTuple):
    """A file that is open only for reading."""

    descriptor: int
    status: os.stat_result
    position: int


class OpenFiles:
    """The files that the project's imports have left open."""

    def __init__(self) -> None:
        self._writers = weakref.WeakSet(_list_writers())
        # Flush now, or each child would write the buffered text again.
        _flush(self._writers)
        self._readers: list[_Reader] = []
        for descriptor, status in _list_descriptors().items():
            with suppress(OSError):
                is_writable = _read_access_mode(descriptor) & stat.S_IWUSR
                if stat.S_ISREG(status.st_mode) and not is_writable:
                    position = os.lseek(descriptor, 0, os.SEEK_CUR)
                    self._readers.append(_Reader(descriptor, status, position))

    def reopen(self) -> None:
        """Give this process its own position in each read-only file, such as a logo or a font."""
        for descriptor, status, position in self._readers:
            with suppress(OSError):
                # It may have been closed since, and its number reused.
                if os.path.samestat(status, os.fstat(descriptor)):
                    with io.FileIO(_DESCRIPTORS / str(descriptor)) as reopened:
                        reopened.seek(position)
                        os.dup2(reopened.fileno(), descriptor, os.get_inheritable(descriptor))

    @contextmanager
    def flushing(self) -> Iterator[None]:
        """After a block, flush these files and those that were opened before the block."""
        writers = [*self._writers, *_list_writers()]
        yield
        _flush(writers)


def _list_writers() -> list[IO[Any]]:
    """Return the buffered files, except those that ``gc.freeze()`` has hidden."""
    # Not isinstance(), which would evaluate lazy objects.
    kinds = (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom)
    return [obj for obj in gc.get_objects() if issubclass(type(obj), kinds)]


def _flush(files: Iterable[IO[Any]]) -> None:
    for file in (sys.stdout, sys.stderr, *files):
        # It may be closed, or None.
        with suppress(AttributeError, OSError, ValueError):
            if file.writable():
                file.flush()


def reseed() -> None:
    """Reseed NumPy's global generator. Python does that only for its own."""
    if generator := sys.modules.get("numpy.random"):
        generator.seed()
