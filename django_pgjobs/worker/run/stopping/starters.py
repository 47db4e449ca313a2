"""Track which attempt has started each subprocess, asyncio task or executor call.

Attempts share a process, so the worker records a ``Starter`` when each of these starts. If it has
to end an attempt early, as after a timeout, it can then find what belongs to that attempt.

It also *fences* that attempt: any of its code that is still running may no longer run queries or
start subprocesses (*programs*). This is a flag in this process, and separate from the fencing
token, which here only identifies the attempt. A task that other jobs can reach is *shared*
(sharing.py), and is never fenced.
"""

from __future__ import annotations

import asyncio
import threading
from contextvars import ContextVar, copy_context
from dataclasses import dataclass, field
from typing import Any, Final
from weakref import WeakKeyDictionary, WeakSet, WeakValueDictionary

from ....exceptions import LeaseLost
from ....handler.context import JobContext, running_job


@dataclass(slots=True)
class Branch:
    """One of the asyncio tasks that a handler has created, with the calls it makes in threads.

    It is kept in a context variable. So a query or a program knows which task it was started for,
    and can be spared if that task turns out to be shared. The handler's own code has no branch.

    Attributes:
        is_shared: Other jobs use the task, so nothing that it does ends with the attempt.
    """

    is_shared: bool = False


_branch: Final = ContextVar[Branch | None]("pgjobs_branch", default=None)

#: Returns the caller's branch, or None outside of a handler's tasks.
current_branch: Final = _branch.get


@dataclass(slots=True)
class Starter:
    """Where a program, a task or a query was started. Defaults to the caller's task and thread."""

    job_id: int
    fence_token: int
    branch: Branch | None = field(default_factory=_branch.get)
    thread_id: int = field(default_factory=threading.get_ident)

    def is_in(self, job: JobContext) -> bool:
        """Return whether this starter is in the attempt, and not in a task known to be shared."""
        is_same = (self.job_id, self.fence_token) == (job.id, job._fence_token)
        return is_same and not (self.branch and self.branch.is_shared)

    def is_fenced(self, job: JobContext) -> bool:
        """Return whether ``fence`` applies to what was started by this starter."""
        return _is_fenced(job, self.branch)


#: The starter of each program, task and executor call that was started in an attempt.
starters: Final = WeakKeyDictionary[Any, Starter]()

#: The processes that a ``ProcessPoolExecutor`` has started in an attempt.
executor_processes: Final = WeakSet[Any]()

#: The contexts of attempts that have ended early, whose code may still run, by their ``id()``.
_fenced: Final = WeakValueDictionary[int, JobContext]()

#: The fenced attempts whose asyncio tasks are fenced too. The tasks are fenced in a second step,
#: because the worker must first find out which of them are shared.
_fenced_with_tasks: Final = WeakValueDictionary[int, JobContext]()


def started_by(job: JobContext, *kinds: type) -> dict[Any, Starter]:
    """Return the objects of these types that an attempt has started."""
    # keyrefs() is safe while other threads add keys.
    resources = [resource for key in starters.keyrefs() if isinstance(resource := key(), kinds)]
    return {
        resource: starter
        for resource in resources
        if (starter := starters.get(resource)) and starter.is_in(job)
    }


def create_task(loop: asyncio.AbstractEventLoop, coro: Any, **options: Any) -> asyncio.Task[Any]:
    """A task factory that notes each task's starter."""
    if (job := running_job(options.get("context"))) is None:
        return asyncio.Task(coro, loop=loop, **options)
    parent = _branch.get()
    branch = Branch(is_shared=parent is not None and parent.is_shared)
    # Set the branch only in a context of our own. One that the caller has passed may be in use
    # elsewhere.
    if options.get("context") is None:
        options["context"] = copy_context()
        options["context"].run(_branch.set, branch)
    task = asyncio.Task(coro, loop=loop, **options)
    starters[task] = Starter(job.id, job._fence_token, branch)
    return task


def fence(job: JobContext, *, with_tasks: bool = True) -> None:
    """Refuse the further queries and programs of an attempt, except in its shared tasks."""
    _fenced[id(job)] = job
    if with_tasks:
        _fenced_with_tasks[id(job)] = job


def is_fenced(job: JobContext) -> bool:
    """Return whether ``fence`` applies to the caller."""
    return _is_fenced(job, _branch.get())


def _is_fenced(job: JobContext, branch: Branch | None) -> bool:
    if branch is None:
        return id(job) in _fenced
    return id(job) in _fenced_with_tasks and not branch.is_shared


def check_not_fenced(job: JobContext) -> None:
    """Raise LeaseLost if ``fence`` applies to the caller."""
    if _fenced and is_fenced(job):
        raise LeaseLost(
            f"This attempt of job {job.id} has ended, so it cannot run queries or programs.",
            job_id=job.id,
            fence_token=job._fence_token,
        )
