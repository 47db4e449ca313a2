"""System checks of a Celery app that sends its tasks through our transport."""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any, Final

from django.core.checks import CheckMessage, Error, Warning
from django.core.exceptions import ImproperlyConfigured

from ...conf import get_settings
from ...definitions.definition import queue_problems
from ...definitions.pools import THREADS
from ...definitions.registry import registry
from ...exceptions import InvalidHandler
from ..broker.options import EXCHANGES, PRIORITY_ADVICE, ROUTING_EXCHANGES, TransportOptions
from ..loading import add_scheme, find_app, is_transport_in_settings, load_app, uses_transport

logger: Final = logging.getLogger("django_pgjobs.worker")

#: The tag of the deployment check that imports the tasks.
TASKS_TAG: Final = "pgjobs_celery"

#: The oldest and the newest version of Celery that the tests have run with.
_VERSIONS: Final = (5, 5), (5, 7)

#: The most tasks that a message names.
_NAMED_AT_MOST: Final = 5


def list_problems(*, imports_tasks: bool = True) -> list[CheckMessage]:
    """Return what can't work, or works differently. Empty unless the transport is in use.

    Without ``imports_tasks``, only the settings are checked, and the app isn't finalized.
    """
    tasks: Mapping[str, Any] = {}
    is_in_use = is_transport_in_settings()
    try:
        app = find_app()
        if app is not None and (is_in_use := uses_transport(app)):
            from ..internals import CLIENT  # noqa: PLC0415

            CLIENT.require()
            add_scheme()
            tasks = load_app().tasks if imports_tasks else {}
    except Exception as error:
        message = f"The Celery app or its tasks cannot be imported: {error!r}"
        return [Error(message, id="pgjobs.E040")] if is_in_use else []
    if not is_in_use:
        return []
    if app is None:
        hint = "Set PGJOBS['CELERY_APP'] to its dotted path."
        return [Error("No Celery app that uses the transport was found.", hint, id="pgjobs.E040")]
    return [
        *(Error(text, hint, id="pgjobs.E041") for text, hint in _unusable_settings(app, tasks)),
        *(Error(message, hint, id="pgjobs.E042") for message, hint in _unusable_tasks(tasks)),
        *(Warning(message, hint, id="pgjobs.W042") for message, hint in _untested_version()),
        *_silent_problems(app, tasks),
        *list_option_problems(app),
    ]


def list_task_problems() -> list[CheckMessage]:
    """Import the tasks, and return the problems that the settings alone don't show."""
    settings_problems = list_problems(imports_tasks=False)
    return [problem for problem in list_problems() if problem not in settings_problems]


def list_option_problems(app: Any) -> list[CheckMessage]:
    """Return a warning for each of an app's broker options that has no effect."""
    from .differences import EXPLANATIONS  # noqa: PLC0415
    from .traps import list_ignored_options  # noqa: PLC0415

    return [
        Warning(f"{name} has no effect.", EXPLANATIONS["ignored"], id="pgjobs.W046")
        for name in list_ignored_options(app)
    ]


def log_problems(problems: list[CheckMessage]) -> None:
    """Log a starting worker's warnings, unless they are silenced."""
    for problem in problems:
        if not problem.is_silenced():
            logger.warning("%s: %s %s", problem.id, problem.msg, problem.hint)


def list_worker_problems(app: Any) -> list[CheckMessage]:
    """Return warnings about what pgjobs_worker does differently from Celery's worker.

    pgjobs_worker logs them. They aren't system checks, since other sites don't need them.
    """
    advice = "Run these tasks with celery worker, and leave their queues out of --queues."
    return [
        *(Warning(message, hint, id="pgjobs.W040") for message, hint in _changed_rate_limits(app)),
        *(
            Warning(f"In pgjobs_worker, {gap}.", advice, id="pgjobs.W041")
            for gap in _worker_gaps(app)
        ),
    ]


def _silent_problems(app: Any, tasks: Mapping[str, Any]) -> Iterator[CheckMessage]:
    """Yield a warning for each setting or add-on that would misbehave without any error."""
    from . import traps  # noqa: PLC0415
    from .differences import EXPLANATIONS  # noqa: PLC0415

    conf = app.conf
    if conf.task_always_eager and not conf.broker_url:
        message = "task_always_eager is on, so no task reaches the queue."
        yield Warning(message, EXPLANATIONS["eager"], id="pgjobs.W043")
    # E041 reports invalid options.
    with suppress(ImproperlyConfigured):
        options = TransportOptions.parse(conf.broker_transport_options)
        locking = (task.name for task in tasks.values() if traps.find_locking_class(task))
        if names := [name for name in locking if not options.is_immediate(name)]:
            message = f"These tasks seem to take a lock in apply_async(): {_list_names(names)}."
            yield Warning(message, EXPLANATIONS["lock"], id="pgjobs.W044")
    if "redis" not in str(conf.broker_url).partition("://")[0]:
        for name in traps.list_missing_urls(app):
            yield Warning(f"{name} is not set.", EXPLANATIONS["broker_url"], id="pgjobs.W045")


def _unusable_settings(app: Any, tasks: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield a message and a hint for each setting that can't work without a broker."""
    conf = app.conf
    if conf.task_protocol == 1:
        yield "The transport cannot send tasks with task_protocol = 1.", "Remove that setting."
    if str(conf.result_backend).startswith(("rpc", "amqp")):
        hint = "Set result_backend to 'django_pgjobs.celery:ResultBackend'."
        yield "The rpc:// result backend needs a broker.", hint
    scheme, is_url, _ = str(conf.broker_write_url).partition("://")
    if is_url and "+" in scheme:
        message = f"A broker URL that starts with {scheme}:// overrides broker_transport."
        yield message, "Set CELERY_BROKER_URL to 'pgjobs://', also in the environment."
    if get_settings().celery_queues:
        message = "PGJOBS['CELERY_QUEUES'] sends jobs to a broker, but its Celery app has none."
        yield message, "Remove that setting."
    yield from _unusable_queues(app, tasks)
    try:
        options = TransportOptions.parse(conf.broker_transport_options)
    except ImproperlyConfigured as error:
        yield str(error), ""
        return
    if options.priorities is None and _uses_priorities(app, tasks):
        yield "Tasks have priorities, whose order depends on the broker.", PRIORITY_ADVICE


def _uses_priorities(app: Any, tasks: Mapping[str, Any]) -> bool:
    if any(task.priority for task in tasks.values()) or app.conf.task_default_priority:
        return True
    return any(route.get("priority") for route in _routes(app))


def _unusable_queues(app: Any, tasks: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    from ..internals import list_queues  # noqa: PLC0415

    names = [getattr(task, "queue", None) for task in tasks.values()]
    names += [route.get("queue") for route in _routes(app)]
    for queue in list_queues(app):
        kind = "direct" if queue.exchange is None else queue.exchange.type
        if kind in ROUTING_EXCHANGES:
            names.append(queue.name)
        elif kind not in EXCHANGES:
            yield f"The queue {queue.name!r} has a {kind} exchange.", "Use a direct or topic one."
    for name in sorted({name for name in names if isinstance(name, str)}):
        for problem in queue_problems(name):
            yield f"A Celery queue has an invalid name: {problem}", "Rename it."


def _routes(app: Any) -> Iterator[Mapping[str, Any]]:
    """Yield the options of the routes in ``task_routes`` that aren't computed by a function."""
    routers = app.conf.task_routes
    if not isinstance(routers, list | tuple):
        routers = [routers]
    for router in routers:
        if not isinstance(router, Mapping | list | tuple):
            continue
        pairs = router.items() if isinstance(router, Mapping) else router
        for pair in pairs:
            match pair:
                case (_, str(queue)):
                    yield {"queue": queue}
                case (_, Mapping() as options):
                    yield options


def _unusable_tasks(tasks: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    # Imported here, because that module imports Celery.
    from ..running.definitions import build_definition  # noqa: PLC0415

    for name, task in sorted(tasks.items()):
        if (definition := registry.find(name)) is not None and not definition.is_foreign:
            hint = "Give the job another name with @job(name=…), or delete the task."
            yield f"{name!r} is the name of both a Celery task and a job.", hint
        try:
            build_definition(task)
        except InvalidHandler as error:
            yield f"The Celery task {name!r} cannot run as a job: {error}", ""


def _changed_rate_limits(app: Any) -> Iterator[tuple[str, str]]:
    names = [name for name, task in app.tasks.items() if task.rate_limit]
    if names and not app.conf.worker_disable_rate_limits:
        yield (
            f"rate_limit now applies to all workers together, not to each: {_list_names(names)}.",
            "Multiply it by your number of Celery workers to keep the rate. Then add this id to "
            "SILENCED_SYSTEM_CHECKS.",
        )


def _worker_gaps(app: Any) -> Iterator[str]:
    from ..running.definitions import choose_pool  # noqa: PLC0415
    from .traps import list_worker_gaps  # noqa: PLC0415

    conf = app.conf
    yield from list_worker_gaps(app)
    if conf.worker_send_task_events or conf.task_send_sent_event:
        yield "events are not sent, so Flower shows nothing"
    if choose_pool(app) == THREADS:
        limited = [
            name for name, task in app.tasks.items() if task.time_limit or task.soft_time_limit
        ]
        if conf.task_time_limit or conf.task_soft_time_limit:
            limited = [name for name in app.tasks if not name.startswith("celery.")]
        if limited:
            yield f"time limits need worker_pool = 'prefork': {_list_names(limited)}"


def _untested_version() -> Iterator[tuple[str, str]]:
    from celery import VERSION  # noqa: PLC0415

    oldest, newest = _VERSIONS
    if not oldest <= tuple(VERSION[:2]) <= newest:
        hint = "Install a version from {}.{} to {}.{}.".format(*oldest, *newest)
        yield "The transport has not been tested with Celery {}.{}.".format(*VERSION), hint


def _list_names(names: list[str]) -> str:
    more = f" and {len(names) - _NAMED_AT_MOST} more" if len(names) > _NAMED_AT_MOST else ""
    return ", ".join(sorted(names)[:_NAMED_AT_MOST]) + more
