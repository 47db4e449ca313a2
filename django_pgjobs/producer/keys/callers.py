"""Tell whether an enqueue comes from a handler's own code, or from a row that it saves.

This matters when a running job enqueues a job with its own unique key. If the handler does that
itself, it wants another run. If a signal receiver does it because the handler has saved a row, the
job might loop forever (next_runs.py).

``find_caller`` decides by walking up the stack. Two things can't be seen there: who has registered
a *commit hook* (an ``on_commit`` callback), and who awaits a ``sync_to_async`` call. So the worker
wraps those two functions, with ``record_hook_callers`` and ``record_await_callers``, to record the
caller.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, ExitStack
from contextvars import ContextVar
from enum import Enum, auto
from functools import wraps
from inspect import currentframe, unwrap
from traceback import walk_stack
from types import FrameType
from typing import Any, Final

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.models import Manager, Model, QuerySet
from django.dispatch import Signal

from ...definitions.definition import JobDefinition
from ...definitions.registry import registry
from ...handler.chunks import ChunkedJob
from ...handler.context import JobContext, rerun_state, running_job


class Caller(Enum):
    """The code that makes a call during an attempt."""

    #: The handler, or a function that it calls.
    HANDLER = auto()
    #: A commit hook that such code has registered, and that is defined outside the handler.
    COMMIT_HOOK = auto()
    #: A signal receiver, an ORM method, or a commit hook that one of those has registered.
    SAVE = auto()


#: The caller of the coroutine that awaits the current ``sync_to_async`` call.
_awaited_from: Final = ContextVar("pgjobs_awaited_from", default=Caller.HANDLER)


def _running_job_if_keyed() -> JobContext | None:
    """Return the running job if it may have a key. Other jobs need no stack walk."""
    running = running_job()
    if running is None or isinstance(running, ChunkedJob):
        # Any job of its chunk may have a key.
        return running
    return running if rerun_state(running).has_key else None


def running_job_with_key(definition: JobDefinition) -> JobContext | None:
    """Return the running job, if it has a key and this definition."""
    running = _running_job_if_keyed()
    return running if running is not None and running.name in definition.names else None


def find_caller(running: JobContext, definition: JobDefinition) -> Caller:
    """Return the caller of the current call.

    The search ends at the handler, or at a function that is defined inside it.
    """
    if (awaited_from := _awaited_from.get()) is not Caller.HANDLER:
        return awaited_from
    function = definition.call_function
    handler_prefix = f"{function.__module__}.{function.__qualname__}."
    for frame, _ in walk_stack(currentframe()):
        module = frame.f_globals.get("__name__")
        frame_path = f"{module}.{frame.f_code.co_qualname}."
        if frame_path.startswith(handler_prefix):
            break
        if module == Signal.__module__ or _is_orm_method(frame):
            return Caller.SAVE
        if module == BaseDatabaseWrapper.__module__:
            # Django's connection is running its commit hooks.
            return _caller_of_hook(frame, running, definition)
    return Caller.HANDLER


def _caller_of_hook(frame: FrameType, running: JobContext, definition: JobDefinition) -> Caller:
    """Return the caller of the commit hook that Django is running in ``frame``."""
    # Django holds the running hook in a local variable whose name isn't public, so check them all.
    # hook_ids has the hooks that the handler's own code has registered.
    callables = {id(value) for value in frame.f_locals.values() if callable(value)}
    if callables.isdisjoint(rerun_state(running).hook_ids):
        return Caller.SAVE
    return Caller.HANDLER if _may_pass_own_enqueue_to_on_commit(definition) else Caller.COMMIT_HOOK


def noting_async_caller(definition: JobDefinition) -> AbstractContextManager[object]:
    """Note the caller of an awaited call, whose thread can't see the coroutine's stack."""
    # Don't use @contextmanager: it sets an attribute of any exception that passes through, which
    # fails if the exception is a frozen dataclass.
    block = ExitStack()
    if (running := running_job_with_key(definition)) is not None:
        token = _awaited_from.set(find_caller(running, definition))
        block.callback(_awaited_from.reset, token)
    return block


def record_await_callers(call: Callable[..., Awaitable[Any]]) -> Callable[..., Awaitable[Any]]:
    """Wrap the call of ``sync_to_async``, through which ``asave()`` may register a hook."""

    @wraps(call)
    async def call_in_thread(*args: Any, **kwargs: Any) -> Any:
        running = _running_job_if_keyed()
        if running is None or (definition := registry.peek(running.name)) is None:
            return await call(*args, **kwargs)
        with noting_async_caller(definition):
            return await call(*args, **kwargs)

    return call_in_thread


def record_hook_callers(on_commit: Callable[..., None]) -> Callable[..., None]:
    """Wrap ``on_commit``, because a hook's stack doesn't show which code has registered it.

    The hook itself isn't wrapped: libraries look for their own hooks in ``run_on_commit``.
    """

    @wraps(on_commit)
    def register(self: BaseDatabaseWrapper, func: object, *args: Any, **kwargs: Any) -> None:
        if (running := _running_job_if_keyed()) and (definition := registry.peek(running.name)):
            hook_ids = rerun_state(running).hook_ids
            if find_caller(running, definition) is Caller.SAVE:
                # Remove the id, in case it belonged to an earlier hook that has since been freed.
                hook_ids.discard(id(func))
            else:
                hook_ids.add(id(func))
        on_commit(self, func, *args, **kwargs)

    return register


def _may_pass_own_enqueue_to_on_commit(definition: JobDefinition) -> bool:
    """Return whether a handler's code mentions both ``on_commit`` and its own name.

    It may then register its own ``enqueue`` as a hook, as with ``partial()``. Such a hook has no
    frame of the handler, but is still the handler's own request.
    """
    code = getattr(unwrap(definition.call_function), "__code__", None)
    if code is None:
        return False
    mentioned_names = {*code.co_names, *code.co_freevars}
    return "on_commit" in mentioned_names and code.co_name in mentioned_names


def _is_orm_method(frame: FrameType) -> bool:
    """Return whether a frame runs one of Django's methods, or an override of one."""
    return any(
        hasattr(base, frame.f_code.co_name) and isinstance(frame.f_locals.get("self"), base)
        for base in (Model, QuerySet, Manager)
    )
