"""Find what breaks silently without a broker or Celery's worker, for the checks and the report."""

from __future__ import annotations

from collections.abc import Iterator
from importlib.util import find_spec
from typing import Any, Final

from celery.worker.control import Panel

from .. import internals
from ..broker.options import TransportOptions, orders_queues

#: The options of a ``Queue`` that only a broker applies.
_QUEUE_OPTIONS: Final = ("expires", "message_ttl", "max_length", "max_length_bytes")

#: What pgjobs_worker does with the signals that it can't send as Celery's worker does.
_SIGNALS: Final = {
    "celeryd_init": "run again in each child process",
    "worker_init": "run again in each child process",
    "celeryd_after_setup": "don't affect child processes",
    "worker_before_create_process": "never run",
    "heartbeat_sent": "never run",
    "task_unknown": "never run",
    "task_rejected": "never run",
}


def find_locking_class(task: Any) -> str | None:
    """Name a base class that acts when a task is sent and when it ends, as a lock does."""
    for base in filter(_is_custom, type(task).__mro__):
        if "apply_async" in vars(base) and vars(base).keys() & {"after_return", "on_success"}:
            return str(base.__name__)
    return None


def list_missing_urls(app: Any) -> Iterator[str]:
    """Yield the unset settings of installed add-ons that fall back to the broker's URL."""
    conf = app.conf
    if find_spec("redbeat") and not conf.first("redbeat_redis_url", "REDBEAT_REDIS_URL"):
        yield "redbeat_redis_url"
    has_url = conf.get("singleton_backend_url") or str(conf.result_backend).startswith("redis://")
    if find_spec("celery_singleton") and not has_url:
        yield "singleton_backend_url"


def list_ignored_options(app: Any) -> Iterator[str]:
    """Yield the names of the broker options that have no effect. Their values may be secret."""
    for key in TransportOptions.list_ignored(app.conf.broker_transport_options):
        yield f"broker_transport_options[{key!r}]"
    for queue in internals.list_queues(app):
        names = [name for name in _QUEUE_OPTIONS if getattr(queue, name) is not None]
        # Every queue has priorities.
        names += [name for name in queue.queue_arguments or () if name != "x-max-priority"]
        yield from (f"{name} of the queue {queue.alias or queue.name!r}" for name in names)


def list_worker_gaps(app: Any) -> Iterator[str]:
    """Yield what an app uses, and only Celery's own worker provides."""
    for name, effect in _SIGNALS.items():
        if any(map(_is_custom, internals.list_receivers(name))):
            yield f"receivers of {name} {effect}"
    for step in filter(_is_custom, [*app.steps["worker"], *app.steps["consumer"]]):
        yield f"the bootstep {getattr(step, 'name', step)} never runs"
    for name, command in Panel.data.items():
        if _is_custom(command):
            yield f"the control command {name} never runs"
    yield from _list_consumer_gaps(app)


def _list_consumer_gaps(app: Any) -> Iterator[str]:
    for name, task in app.tasks.items():
        if internals.has_custom_strategy(task):
            yield f"the task {name} is called without its Strategy and may fail"
    for queue in internals.list_queues(app):
        if queue.exchange is not None and queue.exchange.type == "fanout":
            yield f"the broadcast queue {queue.alias or queue.name} isn't consumed"
    if orders_queues(app.conf.broker_transport_options):
        yield "queue_order_strategy has no effect"
    if app.conf.worker_direct:
        yield "the queues of worker_direct aren't consumed"


def _is_custom(code: Any) -> bool:
    package = str(getattr(code, "__module__", "")).partition(".")[0]
    return package not in {"celery", "django_pgjobs"}
