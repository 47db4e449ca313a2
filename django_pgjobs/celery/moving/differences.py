"""What behaves differently when an app's Celery tasks run as jobs. No broker is contacted."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from django.conf import settings

from ...conf import get_settings
from ...definitions.definition import queue_problems
from ...definitions.pools import THREADS
from ...definitions.registry import registry
from ...exceptions import InvalidHandler
from .. import internals
from ..broker.options import EXCHANGES, PRIORITY_ADVICE, TransportOptions
from ..broker.sending import MAX_ATTEMPTS
from ..loading import uses_transport
from ..running.definitions import build_definition, choose_pool
from . import traps

#: The kinds of difference that don't apply to ``celery worker``.
PGJOBS_WORKER_EXPLANATIONS: Final = {
    "worker": "This applies only to pgjobs_worker. Run celery worker to keep today's behavior.",
    "rate_limit": "With pgjobs_worker, it applies to all workers together. To keep today's rate, "
    "multiply it by the number of your Celery workers.",
    "shutdown": "A stopping pgjobs_worker waits only for PGJOBS['SHUTDOWN_TIMEOUT'], where "
    "Celery waits indefinitely. Set it above the run time of your longest task.",
    "time_limit": "pgjobs_worker has no time limits in threads. Use worker_pool = 'prefork'.",
    "pool": "pgjobs_worker has threads instead of greenlets. Set their number with --concurrency.",
    "events": "pgjobs_worker sends no events. Run celery worker for Flower and exporters.",
}

#: What each kind of difference means, and what to do about it.
EXPLANATIONS: Final = {
    "unsupported": "This doesn't work without a broker, or not as a job. Change it first.",
    "transaction": "delay() joins the open transaction, and a rollback discards the task. To "
    "send it regardless, list it in broker_transport_options['immediate_tasks'].",
    "lock": "If the task's class takes a lock when it is sent, a rollback discards the task but "
    "not the lock. List the task in broker_transport_options['immediate_tasks'].",
    "eager": "Tasks run in the caller while task_always_eager is on. Make sure that your settings "
    "don't turn it on because the broker's URL is empty.",
    "broker_url": "An add-on finds Redis by the broker's URL, unless it has its own. Set that.",
    "ignored": "Only a broker uses it. Remove it after the switch, unless an add-on reads it.",
    "redelivery": "If the whole worker is killed, the task runs again when its lease expires, up "
    f"to {MAX_ATTEMPTS} times in all. If only its child process is killed, celery worker fails it "
    "with WorkerLostError, as on a broker, unless it has reject_on_worker_lost.",
    "throws": "An expected exception makes the job dead, but health checks, alerts and Sentry "
    "ignore it. Nothing needs to change.",
    "priority": f"Higher priorities run first. {PRIORITY_ADVICE}",
    "opaque_arguments": "The admin shows only Celery's summary of the arguments, and can't "
    "search them. Use the JSON serializer without compression.",
    **PGJOBS_WORKER_EXPLANATIONS,
}


@dataclass(frozen=True, slots=True)
class Difference:
    """A key of EXPLANATIONS, and the option or value that causes it."""

    kind: str
    cause: str = ""


@dataclass(frozen=True, slots=True)
class TaskReport:
    """The differences of one task. ``queue`` is None if it depends on the arguments."""

    name: str
    queue: str | None
    differences: list[Difference]


def compare_tasks(app: Any) -> list[TaskReport]:
    """Return a report for each of an app's own tasks. Raises ImproperlyConfigured."""
    options = TransportOptions.parse(app.conf.broker_transport_options)
    reports = []
    for name in sorted(name for name in app.tasks if not name.startswith("celery.")):
        task = app.tasks[name]
        queue = _find_queue(task)
        obstacles = [Difference("unsupported", cause) for cause in _list_obstacles(task, queue)]
        reports.append(TaskReport(name, queue, [*obstacles, *_compare_task(task, options)]))
    return reports


def _find_queue(task: Any) -> str | None:
    try:
        return internals.find_routed_queue(task)
    except Exception:
        # A project's router may need the arguments of a call.
        return None


def _list_obstacles(task: Any, queue: str | None) -> Iterator[str]:
    try:
        build_definition(task)
    except InvalidHandler as error:
        yield str(error)
    if (definition := registry.find(task.name)) is not None and not definition.is_foreign:
        yield "a job has the same name"
    if queue is not None and queue_problems(queue):
        yield f"the queue name {queue!r}"


def _compare_task(task: Any, options: TransportOptions) -> Iterator[Difference]:
    conf = task.app.conf
    if not options.is_immediate(task.name):
        yield Difference("transaction")
        if base := traps.find_locking_class(task):
            yield Difference("lock", base)
    if task.rate_limit and not conf.worker_disable_rate_limits:
        yield Difference("rate_limit", str(task.rate_limit))
    if task.acks_late:
        yield Difference("redelivery", "acks_late")
    if task.throws:
        yield Difference("throws")
    yield from _compare_time_limit(task)
    if task.priority and options.priorities is None:
        yield Difference("priority", str(task.priority))
    compression = getattr(task, "compression", None) or conf.task_compression
    if compression or task.serializer != "json":
        yield Difference("opaque_arguments", str(compression or task.serializer))


def _compare_time_limit(task: Any) -> Iterator[Difference]:
    conf = task.app.conf
    hard_limit = task.time_limit or conf.task_time_limit
    if limit := hard_limit or task.soft_time_limit or conf.task_soft_time_limit:
        if choose_pool(task.app) == THREADS:
            yield Difference("time_limit", f"{limit} s")
        if float(limit) > get_settings().shutdown_timeout.total_seconds():
            yield Difference("shutdown", f"may run for {limit} s")


def compare_app(app: Any) -> Iterator[Difference]:
    """Yield the differences that come from an app's settings, and apply to all its tasks."""
    conf = app.conf
    yield from (Difference("unsupported", cause) for cause in _unsupported_settings(app))
    yield Difference("shutdown", f"{get_settings().shutdown_timeout.total_seconds():g} s")
    is_redis = str(conf.broker_url).startswith(("redis", "sentinel"))
    if is_redis and TransportOptions.parse(conf.broker_transport_options).priorities is None:
        yield Difference("priority", "Redis")
    if conf.worker_pool in {"gevent", "eventlet"}:
        yield Difference("pool", conf.worker_pool)
    if conf.worker_send_task_events or conf.task_send_sent_event:
        yield Difference("events")
    # A project may set CELERY_TASK_ALWAYS_EAGER to "not BROKER_URL". That is off while it has a
    # broker, and would turn on after the switch.
    may_turn_eager = hasattr(settings, "CELERY_TASK_ALWAYS_EAGER") and not uses_transport(app)
    if conf.task_always_eager or may_turn_eager:
        yield Difference("eager")
    yield from (Difference("broker_url", name) for name in traps.list_missing_urls(app))
    yield from (Difference("ignored", name) for name in traps.list_ignored_options(app))
    yield from (Difference("worker", gap) for gap in traps.list_worker_gaps(app))
    yield Difference("worker", "revoke() ignores signal=")


def _unsupported_settings(app: Any) -> Iterator[str]:
    conf = app.conf
    if str(conf.result_backend).startswith("rpc"):
        yield "the rpc:// result backend"
    if conf.task_protocol == 1:
        yield "task_protocol = 1"
    for queue in internals.list_queues(app):
        if queue.exchange is not None and queue.exchange.type not in EXCHANGES:
            yield f"the {queue.exchange.type} exchange {queue.exchange.name!r}"
