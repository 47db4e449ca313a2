"""Track the programs that handlers start, and kill those that an attempt alone holds.

A program is the attempt's own if the thread that started it waits for its exit, or if no other job
can reach it (sharing.py).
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
from pathlib import Path
from subprocess import Popen
from time import sleep
from typing import Any, Final
from weakref import WeakSet, finalize

from ....definitions.attempts.context import JobContext, running_job
from ....definitions.attempts.shutdowns import exit_code_readers
from ....definitions.attempts.timeouts import uninterruptible
from ....exceptions import JobTimeout, LeaseLost
from ...frames import frames_of_thread, read_local
from ...process_changes import once, patch
from ..outcomes.reporting import log_in_thread
from ..stacks import is_inside
from .halts import Halted
from .interrupts import stop_sparing_libraries
from .library_calls import PROGRAM_WAITS, is_import
from .origins import Origin, check_not_fenced, executor_processes, origins, started_by
from .sharing import find_shared

_SUBMIT: Final = ProcessPoolExecutor.submit.__code__
_INTERRUPTS: Final = (JobTimeout, Halted, SystemExit)

#: In the command lines of the processes that multiprocessing starts once, for all of its users.
_HELPERS: Final = (b"from multiprocessing.resource_tracker ", b"from multiprocessing.forkserver ")

#: Each attempt's running programs, by the ``id()`` of its context. This keeps them from being
#: garbage collected when the handler drops them.
_kept: Final[dict[int, list[Popen[Any]]]] = {}

#: The programs that this process has signaled. Their exit codes are no sign of a shutdown.
_signaled: Final[WeakSet[Any]] = WeakSet()


def kill_programs(job: JobContext) -> None:
    """Kill an attempt's own programs, which wakes a handler that reads from one."""
    kill_awaited_programs(job)
    if programs := [
        program for program, origin in _running(job).items() if not _is_pooled(program, origin)
    ]:
        shared = find_shared(job)
        _kill(job, [program for program in programs if not _is_shared(program, shared)])


def kill_awaited_programs(job: JobContext) -> None:
    """Kill only the programs whose exit an attempt waits for, which needs no search."""
    _kill(job, _awaited(job))


def awaited_programs_killed(job: JobContext) -> AbstractContextManager[None]:
    """Suspend the programs that an attempt waits for, and kill them after the block."""
    return _killed(job, _awaited(job))


@contextmanager
def waits_ended(job: JobContext) -> Iterator[None]:
    """If an attempt waits for a program, suspend it. Kill all its own programs after the block.

    The handler can't receive an exception until its wait has ended.
    """
    with _killed(job, awaited := _awaited(job)):
        yield
    if awaited:
        kill_programs(job)


def _running(job: JobContext) -> dict[Any, Origin]:
    started = started_by(job, Popen, BaseProcess)
    return {program: origin for program, origin in started.items() if _live_pid(program)}


def _live_pid(program: Any) -> int | None:
    """Return a program's process id, or None once it has exited, because the id may be reused."""
    # It may not have started yet, or be closed.
    with suppress(AttributeError, ValueError):
        code = program.returncode if isinstance(program, Popen) else program.exitcode
        return program.pid if code is None else None
    return None


def _awaited(job: JobContext) -> list[Any]:
    return [
        program
        for program, origin in _running(job).items()
        if _waits_for(origin.thread_id, program)
    ]


def _waits_for(thread_id: int, program: object) -> bool:
    frames = frames_of_thread(thread_id)
    waits = (frame for frame in frames if frame.f_code.co_qualname in PROGRAM_WAITS)
    is_waiting = any(read_local(frame, "self") is program for frame in waits)
    return is_waiting and not any(map(is_import, frames))


def _is_pooled(program: object, origin: Origin) -> bool:
    # A multiprocessing.Pool would replace its workers, and then deadlock in terminate(). And an
    # executor, which may be shared, refers to a process only after it has started it.
    return isinstance(program, BaseProcess) and (
        "PoolWorker" in program.name or is_inside(origin.thread_id, _SUBMIT)
    )


def _is_shared(program: object, shared: Mapping[int, Any]) -> bool:
    pipes = (program.stdin, program.stdout) if isinstance(program, Popen) else ()
    return any(id(resource) in shared for resource in (program, *pipes))


def _kill(job: JobContext, programs: list[Any]) -> None:
    with _killed(job, programs):
        pass


@contextmanager
def _killed(job: JobContext, programs: list[Any]) -> Iterator[None]:
    """Suspend programs and their descendants, and kill them after the block."""
    pids, names = list(filter(None, map(_live_pid, programs))), []
    # A suspended process starts no more children. The loop also visits those that it appends.
    for pid in pids:
        _signal(pid, signal.SIGSTOP)
        _wait_until_suspended(pid)
        pids.extend(_child_pids(pid))
        # Log only the command's name, because its arguments may be secret.
        names.append(f"{pid} {_read(pid, 'comm').decode(errors='replace')}".strip())
    try:
        yield
    finally:
        # A library that reads from a killed program would go on with half of its output.
        for origin in filter(None, map(origins.get, programs)):
            stop_sparing_libraries(origin.thread_id)
        for pid in pids:
            _signal(pid, signal.SIGKILL)
        # Several threads may be killing the same programs. One of them logs it.
        if [program for program in programs if origins.pop(program, None)] and names:
            message = "killed the programs of an interrupted job: id=%s name=%s programs=%s"
            log_in_thread(logging.WARNING, message, job.id, job.name, names)


def _wait_until_suspended(pid: int) -> None:
    """Let a process finish a fork that it has begun, so that the child is listed."""
    for _ in range(100):
        if _process_state(pid) not in {b"R", b"D"}:
            return
        sleep(0.005)


def _signal(pid: int, number: int) -> None:
    with suppress(OSError):
        os.kill(-pid if os.getpgid(pid) == pid else pid, number)


def _read(pid: int, name: str) -> bytes:
    """Return a file of a process. It is empty if the process is gone, or this isn't Linux."""
    with suppress(OSError):
        return Path(f"/proc/{pid}/{name}").read_bytes()
    return b""


def _process_state(pid: int) -> bytes:
    return _read(pid, "stat").rpartition(b") ")[2][:1]


def _child_pids(pid: int) -> Iterator[int]:
    with suppress(OSError):
        for thread in Path(f"/proc/{pid}/task").iterdir():
            yield from map(int, _read(pid, f"task/{thread.name}/children").split())


def has_programs_in_group(shared: Mapping[int, Any]) -> bool:
    """Return whether this process's group may contain programs that aren't shared."""
    tracked = [*shared.values(), *(key() for key in origins.keyrefs())]
    programs = [resource for resource in tracked if isinstance(resource, (Popen, BaseProcess))]
    spared = [
        pid for program in programs if _is_shared(program, shared) and (pid := _live_pid(program))
    ]
    for pid in spared:
        spared.extend(_child_pids(pid))
    for pid in {int(path.name) for path in Path("/proc").glob("[0-9]*")}.difference(spared):
        with suppress(OSError):
            is_member = os.getpgid(pid) == os.getpid() != pid
            if is_member and _process_state(pid) != b"Z" and not _is_helper(pid):
                return True
    return sys.platform != "linux"


def _is_helper(pid: int) -> bool:
    # The children of a fork server have its command line.
    is_child = pid in _child_pids(os.getpid())
    return is_child and any(text in _read(pid, "cmdline") for text in _HELPERS)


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
    @wraps(send)
    def note(program: Any, *args: Any, **kwargs: Any) -> None:
        send(program, *args, **kwargs)
        # Afterward, because Popen first checks whether the program has already exited.
        if getattr(program, "returncode", None) is None:
            _signaled.add(program)

    return note


def _exit_codes(job: JobContext) -> Iterator[int]:
    for program in started_by(job, Popen, BaseProcess):
        # It may be closed.
        with suppress(AttributeError, ValueError):
            code = program.returncode if isinstance(program, Popen) else program.exitcode
            if code and program not in _signaled:
                yield code


def _tracked(start: Callable[..., None]) -> Callable[..., None]:
    @wraps(start)
    @uninterruptible
    def tracked(program: Any, *args: Any, **kwargs: Any) -> None:
        if (job := running_job()) is None:
            return start(program, *args, **kwargs)
        check_not_fenced(job)
        start(program, *args, **kwargs)
        origins[program] = origin = Origin(job.id, job._fence_token)
        if isinstance(program, Popen):
            _keep(job, program)
        elif is_inside(origin.thread_id, _SUBMIT):
            executor_processes.add(program)
        try:
            # The cleanup may have run meanwhile, and missed the program.
            check_not_fenced(job)
        except LeaseLost:
            _kill(job, [program])
            raise
        return None

    return tracked


def _keep(job: JobContext, program: Popen[Any]) -> None:
    if id(job) not in _kept:
        # Use a plain function as the callback. With a method of _kept, the search in sharing.py
        # would reach all programs, and count them as shared.
        finalize(job, _forget, id(job))
    programs = _kept.setdefault(id(job), [])
    for ended in filter(_has_exited, programs.copy()):
        # Another thread of the handler may be here too.
        with suppress(ValueError):
            programs.remove(ended)
    programs.append(program)


def _forget(key: int) -> None:
    _kept.pop(key, None)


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
        if (job := running_job()) and isinstance(sys.exception(), _INTERRUPTS):
            _kill(job, [program])
        kill(program)

    return kill_all
