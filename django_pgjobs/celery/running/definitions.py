"""One job definition for each Celery task, under each of its names.

The job's handler runs the task's message through Celery's own code. Its ``on_failure`` job is the
*settle hook*, which reports a failure or cancellation that Celery didn't see, such as a crash
(settling.py).
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from contextlib import suppress
from datetime import timedelta
from fractions import Fraction
from functools import cache, partial
from math import ceil
from typing import Any, Final, cast

from celery.utils.time import rate

from ...arguments.task_arguments import PARAMETERS, TASK_FUNCTION, positional_names
from ...definitions.definition import queue_problems
from ...definitions.gates.limits import Limit
from ...definitions.integrations import with_worker_stages
from ...definitions.pools import PROCESSES, THREADS
from ...definitions.registry import Registry
from ...exceptions import DuplicateJobName, InvalidHandler, JobTimeout, ProcessDied
from ...handler.context import JobContext
from ...handler.lifecycle import TIME_LIMIT
from ...operations.privacy.erased_tasks import SETTLE
from ...operations.privacy.unreached import RESULT_BACKEND
from ...states import SETTLE_QUEUE
from ...store.gates.admission import DeclaredLimit
from .. import internals
from ..broker.sending import MAX_ATTEMPTS, TaskDefinition
from ..runs import patch_tasks
from .delivery import run_task
from .settling import settle_purged, settle_task

logger: Final = logging.getLogger("django_pgjobs")

_PERIODS: Final = {"per_second": 1, "per_minute": 60, "per_hour": 3_600, "per_day": 86_400}

#: In seconds. With shorter windows, the time it takes to unblock a job would lower the rate.
_SHORTEST_WINDOW: Final = Fraction(1, 4)

#: The ``timeout`` that opts out of PGJOBS["DEFAULT_TIMEOUT"]: tasks have Celery's time limits.
_NO_TIMEOUT: Final = cast(Any, False)


class _SpacingLimit(Limit):
    """A rate whose starts are spread over its period, as Celery spreads them."""

    @property
    def declared(self) -> DeclaredLimit:
        """The same rate, in the shortest window that allows a whole number of starts."""
        per_second = sum(
            Fraction(getattr(self, name) or 0, seconds) for name, seconds in _PERIODS.items()
        )
        starts = ceil(per_second * _SHORTEST_WINDOW)
        window = timedelta(seconds=float(starts / per_second))
        return DeclaredLimit(self.name, None, starts, window)


class _SettleHook(TaskDefinition):
    """The definition of the settle hook, which all tasks share."""

    __slots__ = ()

    @property
    def parameters(self) -> tuple[str, ...]:
        """The hook takes no arguments from the task's job.

        Only a purge passes ``outline``: the task's id and its links to a chain or chord.
        """
        return ()


def register(app: Any, registry: Registry, names: Iterable[str]) -> None:
    """Register the jobs of these tasks. Skip names that are registered already, or not tasks."""
    names = [name for name in names if name == SETTLE or name in app.tasks]
    if not names:
        return
    patch_tasks()
    hook = _settle_definition(app)
    if registry.peek(SETTLE) is None:
        _add_unless_taken(registry, hook)
    for name in names:
        if registry.peek(name) is None:
            try:
                _add_unless_taken(registry, build_definition(app.tasks[name], hook, name))
            except InvalidHandler as error:
                logger.error("The Celery task %r cannot run as a job: %s", name, error)


def _add_unless_taken(registry: Registry, definition: TaskDefinition) -> None:
    # Threads discover concurrently, so another may have just added an equivalent definition.
    # No lock: building one may import the app's routers, and so deadlock with an import lock.
    with suppress(DuplicateJobName):
        registry.add(definition)


def build_definition(
    task: Any, hook: TaskDefinition | None = None, name: str = ""
) -> TaskDefinition:
    """Return the definition of a task's job. Raises InvalidHandler.

    ``hook`` is the settle hook. ``name`` is the job's name, and defaults to the task's own.
    """

    # The decorator makes workers use CeleryStages, which may leave queues to celery worker.
    @with_worker_stages("django_pgjobs.celery.running.queues.CeleryStages")
    def run(context: JobContext, *, envelope: str, body: str) -> None:
        run_task(task, context, envelope, body)

    # Tell the code that doesn't import Celery about the task, through attributes of the handler.
    vars(run)[PARAMETERS] = cache(partial(_positional_parameters, task))
    vars(run)[TASK_FUNCTION] = task.run
    vars(run)[RESULT_BACKEND] = lambda: task.app.backend_cls or task.app.conf.result_backend
    vars(run)[TIME_LIMIT] = task.time_limit or task.soft_time_limit
    # Celery retries a task's own errors itself. The job retries only what a broker would deliver
    # again: with acks_late, a crash, and a timeout unless the task acknowledges those.
    retry_on: list[type[Exception]] = []
    if task.acks_late:
        retry_on = [ProcessDied] if _acks_on_timeout(task) else [ProcessDied, JobTimeout]
    return TaskDefinition(
        name=name or task.name,
        function=_named_after(task, run),
        queue=_usual_queue(task),
        max_attempts=MAX_ATTEMPTS if task.acks_late else 1,
        timeout=_NO_TIMEOUT,
        retry_on=tuple(retry_on),
        discard_on=(Exception,),
        limits=_rate_limits(task),
        on_failure=hook,
        pool=choose_pool(task.app),
    )


def _positional_parameters(task: Any) -> list[str]:
    # With autoretry_for, run() wraps the bound method, which signature() follows.
    return positional_names(task.run)


def _named_after(task: Any, run: Callable[..., None]) -> Callable[..., None]:
    """Let error messages and the admin show the task's module and description."""
    run.__module__ = task.__module__
    run.__doc__ = task.__doc__
    run.__name__ = run.__qualname__ = task.name.rpartition(".")[2]
    return run


def _settle_definition(app: Any) -> TaskDefinition:
    """Return the definition of the settle hook for an app."""

    # Without the task's arguments, so that the history has no second copy of the message.
    def settle(context: JobContext, outline: str | None = None) -> None:
        if outline is None:
            settle_task(app, context)
        else:
            settle_purged(app, outline)

    return _SettleHook(
        name=SETTLE, function=settle, queue=SETTLE_QUEUE, max_attempts=MAX_ATTEMPTS, pool=THREADS
    )


def choose_pool(app: Any) -> str:
    """Return the pool that runs an app's tasks, which follows its ``worker_pool``."""
    pool = app.conf.worker_pool
    name = pool if isinstance(pool, str) else getattr(pool, "__module__", "")
    is_threaded = any(kind in name for kind in ("thread", "gevent", "eventlet"))
    return THREADS if is_threaded else PROCESSES


def _acks_on_timeout(task: Any) -> bool:
    # Celery 5.7 has split the option in two.
    choice = getattr(task, "acks_on_timeout", None)
    return bool(task.acks_on_failure_or_timeout if choice is None else choice)


def _usual_queue(task: Any) -> str | None:
    """Return the task's queue, so that a worker serves it from the start."""
    try:
        queue = internals.find_routed_queue(task)
    except Exception:
        # A project's router may need the arguments of a call.
        queue = task.app.conf.task_default_queue
    return None if queue_problems(queue) else queue


def _rate_limits(task: Any) -> tuple[Limit, ...]:
    """Return ``rate_limit`` as a whole number of jobs in the shortest period that allows one."""
    try:
        per_second = Fraction(rate(task.rate_limit)).limit_denominator(10**7)
    except (LookupError, TypeError, ValueError, OverflowError):
        raise InvalidHandler(f"rate_limit={task.rate_limit!r} is not like '10/m'.") from None
    if not per_second or task.app.conf.worker_disable_rate_limits:
        return ()
    whole_periods = (name for name, seconds in _PERIODS.items() if per_second * seconds % 1 == 0)
    period = next(whole_periods, "per_day")
    count: dict[str, Any] = {period: max(1, int(per_second * _PERIODS[period]))}
    name = task.name.replace("/", ".")
    # The first limit keeps the whole period, such as a minute, so that an operator's override uses
    # the same unit. The second spreads the starts evenly over that period.
    return Limit(name, **count), _SpacingLimit(f"{name[-240:]}:spacing", **count)
