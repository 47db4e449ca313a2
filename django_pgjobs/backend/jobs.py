"""The jobs behind Django's tasks: their definitions and handlers, and Django's task signals.

Each task gets a job definition from ``define_job``. Its handler is ``run`` or ``arun``, which
calls the task's function. The ``send_*`` functions receive our own signals about that job, and
send Django's ``task_started`` and ``task_finished``.
"""

from __future__ import annotations

import logging
import os
import threading
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from datetime import timedelta
from inspect import iscoroutinefunction
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakKeyDictionary

from asgiref.sync import sync_to_async
from django.conf import settings
from django.core.signals import setting_changed
from django.db import close_old_connections, connections

from .. import signals
from ..adapters.compat import Task, TaskError, TaskResult, TaskResultStatus
from ..arguments.payloads import encode_result
from ..conf import get_settings
from ..definitions.definition import JobDefinition
from ..definitions.django_tasks import DjangoTaskDefinition
from ..definitions.registry import registry
from ..exceptions import ProcessDied
from ..handler.context import JobContext, StopReason, mark_final_error
from ..handler.error_masks import find_mask
from ..handler.errors import MAX_TRACEBACK, class_path, format_traceback
from ..handler.refusals import with_restart_advice
from ..outcomes import Cancel, raise_if_outcome
from ..states import FINAL, JobStatus, Outcome
from .backport import send_signal
from .context import PgJobsTaskContext
from .logs import logged_as_cancelled, logged_with_mask
from .options import resolve_options
from .results import as_json_argument, find_cancelled_results, find_result, running_result
from .tasks import job_name_for_task

if TYPE_CHECKING:
    from ..store.maintenance.upkeep import ReapedAttempt

logger = logging.getLogger("django_pgjobs.backend")

#: The TaskResult of each attempt running in this process, for the task's context and signals.
_results: Final[WeakKeyDictionary[JobContext, TaskResult[..., Any]]] = WeakKeyDictionary()

#: The definitions that the signal receivers are connected to, by name.
_connected: Final[dict[str, JobDefinition]] = {}

_defining: Final = threading.Lock()
if hasattr(os, "register_at_fork"):
    # A handler's fork could otherwise copy the lock while another thread holds it.
    os.register_at_fork(
        before=_defining.acquire,
        after_in_parent=_defining.release,
        after_in_child=_defining.release,
    )


def define_job(
    task: Task[..., Any], options: Mapping[str, Any], name: str | None = None
) -> JobDefinition:
    """Return the job definition for ``task``, registering it if it is new.

    ``options`` are its backend's ``OPTIONS``. ``name`` is the job name, and defaults to the one
    that the task's new jobs get.

    Raises:
        DeclarationError: An option is invalid, or another job has the same name.
    """
    name = name or job_name_for_task(task)
    with _defining:
        existing = registry.peek(name)
        if isinstance(existing, DjangoTaskDefinition):
            return existing
        definition = DjangoTaskDefinition(
            name=name,
            function=arun if iscoroutinefunction(task.func) else run,
            task_function=task.func,
            takes_task_context=task.takes_context,
            **resolve_options(task, options),
        )
        registry.add(definition)
        # A failed import unregisters its tasks, and the next try declares them again.
        _disconnect(name)
        _connected[name] = definition
        signals.job_started.connect(send_started, sender=definition)
        signals.job_finished.connect(send_finished, sender=definition)
        return definition


def run(
    context: JobContext, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None
) -> Any:
    """The handler of every sync task."""
    result = _get_task_result(context)
    value = result.task.func(*_context_arguments(context, result), *args, **(kwargs or {}))
    return _record_return_value(context, value)


async def arun(
    context: JobContext, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None
) -> Any:
    """The handler of every async task."""
    result = _results.get(context) or await sync_to_async(_get_task_result)(context)
    value = await result.task.func(*_context_arguments(context, result), *args, **(kwargs or {}))
    return _record_return_value(context, value)


def send_started(*, sender: DjangoTaskDefinition, context: JobContext, **named: Any) -> None:
    """Send ``task_started`` at the start of an attempt."""
    result = _get_task_result(context)
    _send("task_started", result)
    if settings.DEBUG and (error := sender.find_call_error(result.args, result.kwargs)):
        logger.warning("%s id=%s", with_restart_advice(str(error)), context.id)


def send_finished(
    *,
    context: JobContext,
    outcome: Outcome,
    error: BaseException | None,
    duration: float,
    will_retry: bool,
    **named: Any,
) -> None:
    """Send ``task_finished``, unless the job will be retried."""
    is_crash = isinstance(error, ProcessDied) and not context.is_cancelled
    # Report a lost attempt here only if its process crashed. send_lost() reports the others.
    if will_retry or (outcome is Outcome.LOST and not is_crash):
        return
    # The process that stopped it has called send_cancelled(), in case this worker is dead.
    if context._stop_reason is StopReason.FORCE_STOP:
        return
    if outcome is Outcome.CANCELLED and error is None:
        error = Cancel("The task was cancelled while running.")
    result = _get_task_result(context)
    if result.last_attempted_at is not None:
        # Use the database server's clock, like the other timestamps.
        _update_result(result, finished_at=result.last_attempted_at + timedelta(seconds=duration))
    if error is None:
        _update_result(result, status=TaskResultStatus.SUCCESSFUL)
        _send("task_finished", result)
        return
    _update_result(result, status=TaskResultStatus.FAILED)
    traceback = format_traceback(error)
    if mask := find_mask(context):
        traceback = mask.apply(traceback, MAX_TRACEBACK)
    result.errors.append(TaskError(exception_class_path=class_path(error), traceback=traceback))
    try:
        # Raise the error again, because receivers read it from sys.exc_info(). For an async task,
        # this runs in another thread, where that would be empty.
        raise error
    except BaseException:
        with logged_with_mask(mask):
            _send_failure(result, is_cancelled=outcome is Outcome.CANCELLED)


def send_lost(*, attempt: ReapedAttempt, **named: Any) -> None:
    """Send ``task_finished`` from maintenance when a worker died in a task's last attempt."""
    definition = registry.load(attempt.job_name) if attempt.status in FINAL else None
    if isinstance(definition, DjangoTaskDefinition):
        try:
            is_cancelled = attempt.status == JobStatus.CANCELLED
            _send_failure(find_result(attempt.id), is_cancelled=is_cancelled)
        finally:
            # Nothing else closes this thread's connections.
            close_old_connections()


def send_cancelled(*, job_ids: Sequence[int], **named: Any) -> None:
    """Send ``task_finished`` for the tasks that were cancelled or expired outside an attempt."""
    # This may be a thread of a worker or of maintenance, whose connections nothing else closes.
    unopened = [alias for alias in connections if connections[alias].connection is None]
    try:
        for result in find_cancelled_results(job_ids):
            _send_failure(result, is_cancelled=True)
    finally:
        for alias in unopened:
            connections[alias].close()


def _get_task_result(context: JobContext) -> TaskResult[..., Any]:
    if context not in _results:
        _results[context] = running_result(context)
    return _results[context]


def _context_arguments(
    context: JobContext, result: TaskResult[..., Any]
) -> list[PgJobsTaskContext]:
    """Return the arguments that precede a task's own: its context, if it takes one."""
    takes_context = result.task.takes_context
    return [PgJobsTaskContext(task_result=result, job=context)] if takes_context else []


def _record_return_value(context: JobContext, value: Any) -> Any:
    """Return a task's return value in its stored form, and set it on the ``TaskResult``.

    Raises:
        TypeError, InvalidPayload: The value can't be stored, which fails the task.
    """
    raise_if_outcome(value)
    try:
        value = as_json_argument(value)
        encode_result(value, max_bytes=get_settings().max_payload_bytes)
    except Exception as error:
        # The work is done, so a return value that can't be stored must not cause a retry.
        mark_final_error(context, error)
        raise
    _update_result(_get_task_result(context), _return_value=value)
    return value


def _update_result(result: TaskResult[..., Any], **values: Any) -> None:
    # TaskResult is a frozen dataclass.
    for name, value in values.items():
        object.__setattr__(result, name, value)


def _send(signal: str, result: TaskResult[..., Any]) -> None:
    send_signal(signal, type(result.task.get_backend()), result)


def _send_failure(result: TaskResult[..., Any], *, is_cancelled: bool) -> None:
    with logged_as_cancelled(result.id) if is_cancelled else nullcontext():
        _send("task_finished", result)


def _unregister_definitions(*, setting: str, **kwargs: Any) -> None:
    """Unregister the tasks' jobs when ``TASKS`` changes, because Django recreates the backends."""
    if setting == "TASKS":
        for name, definition in _connected.copy().items():
            if registry.peek(name) is definition:
                registry.remove(definition)
            _disconnect(name)


def _disconnect(name: str) -> None:
    if (definition := _connected.pop(name, None)) is not None:
        signals.job_started.disconnect(send_started, sender=definition)
        signals.job_finished.disconnect(send_finished, sender=definition)


signals.attempt_lost.connect(send_lost, dispatch_uid="django_pgjobs.backend")
signals.jobs_cancelled.connect(send_cancelled, dispatch_uid="django_pgjobs.backend")
setting_changed.connect(_unregister_definitions, dispatch_uid="django_pgjobs.backend")
