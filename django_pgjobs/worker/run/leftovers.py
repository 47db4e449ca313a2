"""End what an attempt has started: its programs, asyncio tasks, queries and transactions.

Every early end of an attempt goes through ``leftovers_ended``, whether its handler has returned or
not. Attempts share a process, so programs and tasks are attributed to one when they start.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache, wraps
from multiprocessing.process import BaseProcess
from pathlib import Path
from subprocess import Popen
from time import sleep
from typing import Any, Final
from weakref import WeakKeyDictionary, finalize

from ...definitions.attempts.context import JobContext, running_job
from ...definitions.attempts.timeouts import uninterruptible
from ...exceptions import JobTimeout
from ..watchdog import run_aside
from .connection_cleanup import check_not_cut_off, cut_off, is_cut_off
from .reporting import errors_logged

#: Seconds that cancelled tasks get to clean up before their queries are refused.
_TASKS_END_WITHIN: Final = 1.0

#: The attempt of each program and task.
_owners: Final = WeakKeyDictionary[Any, tuple[int, int]]()

#: Keeps the running programs of a context alive, by its ``id()``, though the handler drops them.
_kept: Final[dict[int, list[Popen[Any]]]] = {}


@contextmanager
def leftovers_ended(job: JobContext) -> Iterator[None]:
    """End an attempt's leftovers after the block. Safe in any thread, and may take seconds.

    A handler that still runs must get its outcome first, before it sees them fail.
    """
    with errors_logged("Could not end what an attempt has started"):
        try:
            with programs_killed(job):
                yield
        finally:
            for task in _started(job, asyncio.Task):
                # Its loop may be closed.
                with suppress(RuntimeError):
                    task.get_loop().call_soon_threadsafe(task.cancel)
            cut_off(job)
            kill_programs(job)


def end_leftovers(job: JobContext) -> None:
    """End the leftovers of a handler that has returned."""
    with leftovers_ended(job):
        pass


async def aend_leftovers(job: JobContext) -> None:
    """Like ``end_leftovers``, in an event loop. The attempt's tasks may clean up first."""
    if tasks := [task for task in _started(job, asyncio.Task) if task.cancel()]:
        with suppress(asyncio.CancelledError):
            await asyncio.wait(tasks, timeout=_TASKS_END_WITHIN)
    # Not in the loop's executor, whose threads may all be waiting for such programs.
    with suppress(asyncio.CancelledError):
        await asyncio.wrap_future(run_aside(end_leftovers, job))


@contextmanager
def programs_killed(job: JobContext) -> Iterator[None]:
    """Suspend an attempt's programs and their descendants, and kill them after the block."""
    pids = [one.pid for one in _started(job, Popen) if one.returncode is None]
    for one in _started(job, BaseProcess):
        # A multiprocessing.Pool would replace its workers, and then deadlock in terminate().
        with suppress(ValueError):  # the process is closed
            pids += [one.pid] if "PoolWorker" not in one.name and one.exitcode is None else []
    # A suspended process starts no more children. The loop also visits those that it appends.
    for pid in pids:
        _signal(pid, signal.SIGSTOP)
        with suppress(OSError):
            _wait_until_suspended(pid)
            for path in Path(f"/proc/{pid}/task").glob("*/children"):
                pids.extend(map(int, path.read_bytes().split()))
    try:
        yield
    finally:
        for pid in pids:
            _signal(pid, signal.SIGKILL)


def kill_programs(job: JobContext) -> None:
    """Kill an attempt's programs, which wakes a handler that waits for one."""
    with programs_killed(job):
        pass


def _wait_until_suspended(pid: int) -> None:
    """Let a process finish a fork that it has begun, so that the child is listed."""
    for _ in range(100):
        if Path(f"/proc/{pid}/stat").read_bytes().rpartition(b") ")[2][:1] not in b"RD":
            return
        sleep(0.005)


def _signal(pid: int, number: int) -> None:
    with suppress(OSError):
        os.kill(-pid if os.getpgid(pid) == pid else pid, number)


def _started(job: JobContext, kind: type) -> list[Any]:
    owner = job.id, job._fence_token
    # keyrefs() is safe while other threads add keys.
    found = [key() for key in _owners.keyrefs()]
    return [one for one in found if isinstance(one, kind) and _owners[one] == owner]


def has_untracked(threads: list[threading.Thread]) -> bool:
    """Return whether a pool process has more than ``threads``, or may have programs left."""
    for _ in range(10):
        new = [one for one in threading.enumerate() if one not in threads]
        if all(one.name.startswith("pgjobs-") for one in new) and _is_alone_in_group():
            return False
        # A killed process takes a moment to go.
        sleep(0.01)
    return True


def _is_alone_in_group() -> bool:
    for path in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            is_member = os.getpgid(pid := int(path.name)) == os.getpid() != pid
            if is_member and b") Z " not in (path / "stat").read_bytes():
                return False
    return sys.platform == "linux"


def create_task(loop: asyncio.AbstractEventLoop, coro: Any, **options: Any) -> asyncio.Task[Any]:
    """A task factory that notes each task's attempt."""
    task = asyncio.Task(coro, loop=loop, **options)
    if (job := running_job(options.get("context"))) is not None:
        _owners[task] = job.id, job._fence_token
    return task


@cache
def track_programs() -> None:
    """Note the attempt of each program that starts from now on. Python has no hook for that."""
    if os.name == "posix":
        for kind, name in ((Popen, "_execute_child"), (BaseProcess, "start")):
            setattr(kind, name, _tracked(getattr(kind, name)))
        setattr(Popen, "kill", _with_descendants(Popen.kill))  # noqa: B010


def _tracked(start: Callable[..., None]) -> Callable[..., None]:
    @wraps(start)
    @uninterruptible
    def tracked(program: Any, *args: Any, **kwargs: Any) -> None:
        if (job := running_job()) is None:
            return start(program, *args, **kwargs)
        check_not_cut_off(job)
        start(program, *args, **kwargs)
        _owners[program] = job.id, job._fence_token
        if isinstance(program, Popen):
            _keep(job, program)
        if is_cut_off(job):
            kill_programs(job)
        return None

    return tracked


def _keep(job: JobContext, program: Popen[Any]) -> None:
    if id(job) not in _kept:
        finalize(job, _kept.pop, id(job), None)
    programs = _kept.setdefault(id(job), [])
    for ended in filter(_has_exited, programs.copy()):
        # Another thread of the handler may be here too.
        with suppress(ValueError):
            programs.remove(ended)
    programs.append(program)


def _has_exited(program: Popen[Any]) -> bool:
    # poll() would take the exit status from asyncio. macOS has no waitid() before Python 3.13.
    if program.returncode is not None or not hasattr(os, "waitid"):
        return program.returncode is not None
    try:
        return bool(os.waitid(os.P_PID, program.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT))
    except ChildProcessError:
        return True


def _with_descendants(kill: Callable[..., None]) -> Callable[..., None]:
    """Keep an interrupted ``subprocess.run()`` from orphaning the children of its program."""

    @wraps(kill)
    def kill_all(program: Popen[Any]) -> None:
        if (job := running_job()) and isinstance(sys.exception(), JobTimeout | SystemExit):
            kill_programs(job)
        kill(program)

    return kill_all
