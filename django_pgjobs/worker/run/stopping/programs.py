"""Track the subprocesses that handlers start, and kill those of an attempt that is interrupted.

A *program* is such a subprocess: a ``subprocess.Popen`` or a ``multiprocessing`` process. Its
*starter* records the attempt and the thread that started it (starters.py).

Jobs share a process, so another job may use a program too. The worker kills only an attempt's
*own* programs, of which there are two kinds:

- A program is *awaited* if the thread that started it is waiting for it to exit.
- Any other program is the attempt's own unless it is *shared*, which means that an object that
  other jobs can reach refers to it. Finding that out takes a slow search of the process's objects
  (sharing.py).

Every kill goes through ``_suspend_then_kill``. The public functions differ in which programs they
choose, and in whether the caller runs a ``with`` block between the suspension and the kill. The
second half of the module, from ``track_programs``, has the patches that record each program.
"""

from __future__ import annotations

import logging
import os
import signal
import sys
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ProcessPoolExecutor
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import wraps
from multiprocessing.process import BaseProcess
from subprocess import Popen
from time import sleep
from typing import Any, Final
from weakref import WeakSet, finalize

import psutil

from ....exceptions import JobTimeout, LeaseLost
from ....handler.context import JobContext, running_job
from ....handler.shutdowns import exit_code_readers
from ....handler.timeouts import uninterruptible
from ...frames import frames_of_thread, read_local
from ...process_changes import once, patch
from ..outcomes.reporting import log_in_thread
from ..stacks import is_inside
from .halts import Halted
from .interrupts import stop_sparing_libraries
from .library_calls import PROGRAM_WAITS, is_import
from .sharing import find_shared
from .starters import Starter, check_not_fenced, executor_processes, started_by, starters

#: A thread whose stack has this code may be starting a process for an executor.
_EXECUTOR_SUBMIT_CODE: Final = ProcessPoolExecutor.submit.__code__
#: The exceptions with which the worker stops a handler.
_INTERRUPTS: Final = (JobTimeout, Halted, SystemExit)

#: Text in the command lines of the helper processes that multiprocessing starts once and shares
#: among all of its users.
_HELPER_COMMAND_LINES: Final = (
    "from multiprocessing.resource_tracker ",
    "from multiprocessing.forkserver ",
)

#: Each attempt's running programs, by the ``id()`` of its context. This keeps them from being
#: garbage collected when the handler drops them.
_kept_programs: Final[dict[int, list[Popen[Any]]]] = {}

#: The programs to which code in this process has sent a signal. If any other program dies from a
#: signal, the worker takes that as a sign that the host may be shutting down.
_signaled: Final[WeakSet[Any]] = WeakSet()


def kill_programs(job: JobContext) -> None:
    """Kill an attempt's own programs, which wakes a handler that reads from one."""
    kill_awaited_programs(job)
    if programs := [
        program
        for program, starter in _running_programs(job).items()
        if not _is_needed_by_pool(program, starter)
    ]:
        shared = find_shared(job)
        _kill(job, [program for program in programs if not _is_shared(program, shared)])


def kill_awaited_programs(job: JobContext) -> None:
    """Kill only an attempt's awaited programs. This skips the slow search for shared ones."""
    _kill(job, _awaited_programs(job))


def killing_awaited_programs(job: JobContext) -> AbstractContextManager[None]:
    """Suspend the programs that an attempt waits for, and kill them after the block."""
    return _suspend_then_kill(job, _awaited_programs(job))


@contextmanager
def killing_all_programs_if_any_awaited(job: JobContext) -> Iterator[None]:
    """If an attempt has awaited programs, suspend them, and kill its programs after the block.

    The caller sends the handler its exception in the block. Python delivers it only when the
    handler's blocking wait returns, which the kill brings about. If the attempt has no awaited
    program, nothing is killed.
    """
    with _suspend_then_kill(job, awaited := _awaited_programs(job)):
        yield
    if awaited:
        kill_programs(job)


def _running_programs(job: JobContext) -> dict[Any, Starter]:
    started = started_by(job, Popen, BaseProcess)
    return {program: starter for program, starter in started.items() if _live_pid(program)}


def _live_pid(program: Any) -> int | None:
    """Return a program's process id, or None once it has exited, because the id may be reused."""
    # It may not have started yet, or be closed.
    with suppress(AttributeError, ValueError):
        code = program.returncode if isinstance(program, Popen) else program.exitcode
        return program.pid if code is None else None
    return None


def _awaited_programs(job: JobContext) -> list[Any]:
    """Return an attempt's running programs whose exit their starting thread is waiting for."""
    return [
        program
        for program, starter in _running_programs(job).items()
        if _waits_for(starter.thread_id, program)
    ]


def _waits_for(thread_id: int, program: object) -> bool:
    """Return whether a thread is waiting for a program to exit, other than during an import.

    An import that is cut short can leave its module broken for every later job.
    """
    frames = frames_of_thread(thread_id)
    waits = (frame for frame in frames if frame.f_code.co_qualname in PROGRAM_WAITS)
    is_waiting = any(read_local(frame, "self") is program for frame in waits)
    return is_waiting and not any(map(is_import, frames))


def _is_needed_by_pool(program: object, starter: Starter) -> bool:
    """Return whether a process must be spared, because a process pool still needs it."""
    # Spare the workers of a multiprocessing.Pool, which would replace them and then deadlock in
    # terminate(). Also spare a process while ProcessPoolExecutor.submit() is starting it. The
    # executor may be shared, but it has no reference to the process yet, so that looks unshared.
    return isinstance(program, BaseProcess) and (
        "PoolWorker" in program.name or is_inside(starter.thread_id, _EXECUTOR_SUBMIT_CODE)
    )


def _is_shared(program: object, shared: Mapping[int, Any]) -> bool:
    """Return whether other jobs can reach a program, or the pipe of its input or output."""
    pipes = (program.stdin, program.stdout) if isinstance(program, Popen) else ()
    return any(id(resource) in shared for resource in (program, *pipes))


def _kill(job: JobContext, programs: list[Any]) -> None:
    with _suspend_then_kill(job, programs):
        pass


@contextmanager
def _suspend_then_kill(job: JobContext, programs: list[Any]) -> Iterator[None]:
    """Suspend programs and their descendants, and kill them after the block."""
    pids = list(filter(None, map(_live_pid, programs)))
    names = []
    # Suspend each process before listing its children, so that it can't start more. The loop
    # appends the children to pids, and so visits all descendants.
    for pid in pids:
        _signal(pid, signal.SIGSTOP)
        _wait_until_suspended(pid)
        pids.extend(_child_pids(pid))
        # Log only the command's name, because its arguments may be secret.
        names.append(f"{pid} {_read_process(pid, 'name') or ''}".strip())
    try:
        yield
    finally:
        # Let a pending interrupt be raised inside library code too. Otherwise a library that reads
        # from a killed program would treat its truncated output as complete.
        for starter in filter(None, map(starters.get, programs)):
            stop_sparing_libraries(starter.thread_id)
        for pid in pids:
            _signal(pid, signal.SIGKILL)
        # Several threads may be killing the same programs. Only the one that removes their
        # starters logs the kill.
        removed = [program for program in programs if starters.pop(program, None)]
        if removed and names:
            message = "killed the programs of an interrupted job: id=%s name=%s programs=%s"
            log_in_thread(logging.WARNING, message, job.id, job.name, names)


def _wait_until_suspended(pid: int) -> None:
    """Let a process finish a fork that it has begun, so that the child is listed."""
    for _ in range(100):
        if _read_process(pid, "status") not in {psutil.STATUS_RUNNING, psutil.STATUS_DISK_SLEEP}:
            return
        sleep(0.005)


def _signal(pid: int, number: int) -> None:
    """Send a signal to a process, or to its whole process group if it is the group's leader."""
    with suppress(OSError):
        os.kill(-pid if os.getpgid(pid) == pid else pid, number)


def _read_process(pid: int, field: str) -> Any:
    """Return psutil's ``name``, ``status``, ``ppid`` or ``cmdline``. None if it can't be read."""
    with suppress(psutil.Error):
        return getattr(psutil.Process(pid), field)()
    return None


def _child_pids(pid: int) -> list[int]:
    with suppress(psutil.Error):
        return [child.pid for child in psutil.Process(pid).children()]
    return []


def has_programs_in_group(shared: Mapping[int, Any]) -> bool:
    """Return whether the OS process group that this process leads may have unshared programs.

    ``shared`` is the result of ``find_shared``.
    """
    tracked = [*shared.values(), *(key() for key in starters.keyrefs())]
    programs = [resource for resource in tracked if isinstance(resource, (Popen, BaseProcess))]
    spared = [
        pid for program in programs if _is_shared(program, shared) and (pid := _live_pid(program))
    ]
    # The loop appends to its own list, and so spares all descendants.
    for pid in spared:
        spared.extend(_child_pids(pid))
    for pid in set(psutil.pids()).difference(spared):
        with suppress(OSError):
            # The process is in the group that this process leads, and isn't this process itself.
            is_member = os.getpgid(pid) == os.getpid() != pid
            is_alive = is_member and _read_process(pid, "status") != psutil.STATUS_ZOMBIE
            if is_alive and not _is_helper(pid):
                return True
    return False


def _is_helper(pid: int) -> bool:
    """Return whether a process is the resource tracker or the fork server of multiprocessing."""
    # Require a direct child, because the processes that the fork server forks have the same
    # command line as the server.
    is_child = _read_process(pid, "ppid") == os.getpid()
    command_line = " ".join(_read_process(pid, "cmdline") or ())
    return is_child and any(text in command_line for text in _HELPER_COMMAND_LINES)


@once
def track_programs() -> None:
    """Note the attempt of each program that starts from now on. Python has no hook for that."""
    if os.name == "posix":
        for cls, name in ((Popen, "__init__"), (BaseProcess, "start")):
            patch(cls, name, _tracked(getattr(cls, name)))
        patch(Popen, "kill", _with_descendants(Popen.kill))
        for cls, name in ((Popen, "send_signal"), (BaseProcess, "terminate")):
            patch(cls, name, _noting_signal(getattr(cls, name)))
        exit_code_readers.add(_exit_codes)


def _noting_signal(send: Callable[..., None]) -> Callable[..., None]:
    """Wrap a method that signals a program, so that it adds the program to ``_signaled``."""

    @wraps(send)
    def note(program: Any, *args: Any, **kwargs: Any) -> None:
        send(program, *args, **kwargs)
        # Check after sending, because that is when Popen finds out if the program had already
        # exited.
        if getattr(program, "returncode", None) is None:
            _signaled.add(program)

    return note


def _exit_codes(job: JobContext) -> Iterator[int]:
    """Yield the nonzero exit codes of an attempt's programs, except of those in ``_signaled``."""
    for program in started_by(job, Popen, BaseProcess):
        # It may be closed.
        with suppress(AttributeError, ValueError):
            code = program.returncode if isinstance(program, Popen) else program.exitcode
            if code and program not in _signaled:
                yield code


def _tracked(start: Callable[..., None]) -> Callable[..., None]:
    """Wrap a method that starts a program, so that it records the program's starter.

    An attempt that has been ended early is *fenced*. It may start no more programs, and gets
    LeaseLost instead.
    """

    @wraps(start)
    @uninterruptible
    def tracked(program: Any, *args: Any, **kwargs: Any) -> None:
        if (job := running_job()) is None:
            return start(program, *args, **kwargs)
        check_not_fenced(job)
        start(program, *args, **kwargs)
        starters[program] = starter = Starter(job.id, job._fence_token)
        if isinstance(program, Popen):
            _keep_referenced(job, program)
        elif is_inside(starter.thread_id, _EXECUTOR_SUBMIT_CODE):
            executor_processes.add(program)
        try:
            # Check again: another thread may have fenced the attempt and killed its programs
            # before this one had a starter.
            check_not_fenced(job)
        except LeaseLost:
            _kill(job, [program])
            raise
        return None

    return tracked


def _keep_referenced(job: JobContext, program: Popen[Any]) -> None:
    """Keep a program referenced for as long as its job's context lives, and drop exited ones."""
    if id(job) not in _kept_programs:
        # Use a plain function as the callback. With a method of _kept_programs, the search in
        # sharing.py would reach all programs, and count them as shared.
        finalize(job, _forget_programs, id(job))
    programs = _kept_programs.setdefault(id(job), [])
    for ended in filter(_has_exited, programs.copy()):
        # Another thread of the handler may be here too.
        with suppress(ValueError):
            programs.remove(ended)
    programs.append(program)


def _forget_programs(key: int) -> None:
    _kept_programs.pop(key, None)


def _has_exited(program: Popen[Any]) -> bool:
    """Return whether a program has exited, without collecting its exit status."""
    # poll() would take the exit status from asyncio. macOS has no waitid() before Python 3.13.
    if program.returncode is not None or not hasattr(os, "waitid"):
        return program.returncode is not None
    try:
        return bool(os.waitid(os.P_PID, program.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT))
    except ChildProcessError:
        return True


def _with_descendants(kill: Callable[..., None]) -> Callable[..., None]:
    """Wrap ``Popen.kill``, so that during an interrupt it also kills the program's descendants.

    An interrupted ``subprocess.run()`` kills only its program, which would orphan the children.
    """

    @wraps(kill)
    def kill_all(program: Popen[Any]) -> None:
        if (job := running_job()) and isinstance(sys.exception(), _INTERRUPTS):
            _kill(job, [program])
        kill(program)

    return kill_all
