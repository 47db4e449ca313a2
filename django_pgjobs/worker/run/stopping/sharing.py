"""Find the programs, asyncio tasks, futures and threads that other jobs can use.

When the worker ends an attempt early, it kills or cancels what the attempt has started, including
its subprocesses (*programs*). It must spare those that are *shared*, which ``find_shared`` lists.

The job that starts one need not be its only user: a module's executor or connection pool starts
them on first use. But another job can only use what it can reach. So this follows references as
the garbage collector does, from the modules and the middleware, and never into a handler's frames.
"""

from __future__ import annotations

import asyncio
import gc
import io
import sys
import threading
from collections.abc import Iterable, Iterator, Mapping
from concurrent.futures import Future, ProcessPoolExecutor
from contextvars import Context
from multiprocessing.process import BaseProcess
from subprocess import Popen
from types import CodeType, FrameType, ModuleType
from typing import Any, Final
from weakref import WeakValueDictionary

from ....handler.context import JobContext
from ....handler.errors import PACKAGE_FOLDER
from ....handler.timeouts import monotonic
from ...watchdog import IS_FREE_THREADED

#: The middleware in use, which serves all jobs although no module of the project refers to it.
middleware_in_use: Final[dict[object, object]] = {}

#: The search skips these packages, which list everything that is running, whatever its job.
_SKIPPED_PACKAGES: Final = (
    "anyio.",
    "asyncio.",
    "concurrent.futures.",
    "django_pgjobs.worker.",
    "multiprocessing.",
    "subprocess.",
    "threading.",
)

#: The search doesn't enter these, which lead to the variables and pending calls of one attempt.
_OPAQUE: Final = (FrameType, Context, JobContext, asyncio.AbstractEventLoop)
_OPAQUE_NAMES: Final = (
    "asgiref.current_thread_executor.",
    "concurrent.futures.process._WorkItem",
    "concurrent.futures.thread._WorkItem",
    "django_pgjobs.worker.",
)

_PIPES: Final = (io.FileIO, io.BufferedReader, io.BufferedWriter, io.TextIOWrapper)
_PROGRAMS: Final = (Popen, BaseProcess, ProcessPoolExecutor)
#: The kinds of object that the search reports.
_RESOURCES: Final = (*_PROGRAMS, asyncio.Task, Future, threading.Thread, *_PIPES)
#: The kinds of object that need a closer look: see ``_parts_to_follow``.
_SPECIAL_KINDS: Final = (*_RESOURCES, asyncio.Future, asyncio.Queue)

#: How many objects to expand in one call, during which no other thread runs.
#: Without the GIL, each call first waits for all of them to pause, so fewer calls are faster.
_BATCH_SIZE: Final = 100_000 if IS_FREE_THREADED else 1000


class _Search:
    """One pass over the objects that all jobs can reach."""

    def __init__(self) -> None:
        # Holding an object keeps its id from being reused.
        self._seen: dict[int, object] = {}

    def run(self) -> Iterator[object]:
        """Yield the resources that the modules, the middleware or the project's threads reach."""
        # Mark the modules to skip as already seen.
        modules = sys.modules.copy()
        for name, module in modules.items():
            if f"{name}.".startswith(_SKIPPED_PACKAGES) and type(module) is ModuleType:
                self._seen[id(vars(module))] = module
        # Early versions of Python 3.12 list freed objects as this module's referents, and crash.
        if accelerator := modules.get("_asyncio"):
            self._seen[id(accelerator)] = accelerator
        yield from self._follow([modules, middleware_in_use])
        # What a thread refers to may serve other jobs. That doesn't make the thread itself shared.
        for resource in self._follow(
            thread for thread in threading.enumerate() if _may_serve_jobs(thread)
        ):
            if not isinstance(resource, threading.Thread):
                yield resource

    def _follow(self, roots: Iterable[object]) -> Iterator[object]:
        """Yield the resources that are reachable from ``roots``, and haven't been seen yet."""
        # is_plain caches, by the id of a type, whether its objects are simply followed.
        seen, is_plain = self._seen, dict[int, bool]()
        pending: list[object] = [list(roots)]
        while batch := pending[-_BATCH_SIZE:]:
            del pending[-_BATCH_SIZE:]
            for referent in filter(gc.is_tracked, gc.get_referents(*batch)):
                if (key := id(referent)) in seen:
                    continue
                seen[key] = referent
                # Test the type, because isinstance() would evaluate a lazy object.
                if id(kind := type(referent)) not in is_plain:
                    is_plain[id(kind)] = not (_is_opaque(kind) or issubclass(kind, _SPECIAL_KINDS))
                if is_plain[id(kind)]:
                    pending.append(referent)
                elif not _is_opaque(kind) and not _runs_handler(referent):
                    pending.extend(_parts_to_follow(referent))
                    if isinstance(referent, _RESOURCES):
                        yield referent


def _is_opaque(kind: type) -> bool:
    name = f"{getattr(kind, '__module__', '')}.{kind.__name__}"
    return issubclass(kind, _OPAQUE) or name.startswith(_OPAQUE_NAMES)


def _runs_handler(value: object) -> bool:
    """Return whether this is the task of a handler or a step, which is never shared."""
    if not isinstance(value, asyncio.Task) or value.done():
        return False
    # Inspect the code and not the frame, which is safe to read only while all threads are paused.
    code = getattr(value.get_coro(), "cr_code", None)
    if not isinstance(code, CodeType):
        return False
    is_ours = code.co_filename.startswith(PACKAGE_FOLDER)
    return is_ours or code.co_qualname.startswith("AsyncToSync.")


def _parts_to_follow(value: Any) -> list[object]:
    """Return the objects whose references the search follows on behalf of ``value``."""
    if isinstance(value, asyncio.Task) and not value.done():
        # Follow only the task's coroutine. Its callbacks lead to the tasks that wait for it, which
        # aren't shared for that reason.
        return [value.get_coro()]
    if isinstance(value, asyncio.Queue):
        # A task that waits for the items of a shared queue works for all jobs.
        return [value, *getattr(value, "_getters", ())]
    # Don't follow a pending future to the task that awaits it. A task that only waits for a shared
    # lock or connection isn't shared because of that.
    return [] if type(value) is asyncio.Future and not value.done() else [value]


def _may_serve_jobs(thread: threading.Thread) -> bool:
    """Return False for the threads that only do bookkeeping, for the worker or for Python."""
    manages_executor = type(thread).__module__ == "concurrent.futures.process"
    return not (manages_executor or thread.name.startswith(("pgjobs-", "asyncio-waitpid-")))


class _SearchCoordinator:
    """Runs one search at a time, and gives its result to all attempts that were waiting for it.

    An attempt can't use a search that began before it asked. So it waits for at most two: the one
    in progress, and the next.
    """

    def __init__(self) -> None:
        self._changed = threading.Condition()
        # The id of the thread that is searching, if any.
        self._searching_thread: int | None = None
        # When the last finished search began, and its result.
        self._began_at = float("-inf")
        self._found: Mapping[int, Any] = {}

    def find(self) -> Mapping[int, Any]:
        """Return the result of a search that begins after this call."""
        asked_at, caller = monotonic(), threading.get_ident()
        try:
            with self._changed:
                self._changed.wait_for(
                    lambda: self._began_at > asked_at or not self._searching_thread
                )
                if self._began_at > asked_at:
                    return self._found
                self._searching_thread = caller
            began_at = monotonic()
            self._found = WeakValueDictionary(
                {id(resource): resource for resource in _Search().run()}
            )
            self._began_at = began_at
            return self._found
        finally:
            with self._changed:
                if self._searching_thread == caller:
                    self._searching_thread = None
                    self._changed.notify_all()


_searches: Final = _SearchCoordinator()

#: The contexts of the attempts that end with their process, by their ``id()``.
_last_in_process: Final = WeakValueDictionary[int, JobContext]()


def find_shared(job: JobContext) -> Mapping[int, Any]:
    """Return the objects that must outlast an attempt, by ``id()``.

    The search takes longer the more objects the process has.
    """
    return {} if id(job) in _last_in_process else _searches.find()


def skip_shared_search(job: JobContext) -> None:
    """Skip the search for this job, because no other follows it in this process.

    The process might exit before a search has ended.
    """
    _last_in_process[id(job)] = job
