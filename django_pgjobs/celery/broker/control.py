"""Remote control of ``pgjobs_worker``: the caller answers Celery's commands from the tables.

A command such as ``celery inspect active`` or ``revoke()`` normally goes to every worker, and each
replies. ``pgjobs_worker`` doesn't receive commands, so the process that sends one does the work
itself. ``_ACTIONS`` has the commands that change something, and ``_INSPECTIONS`` those that only
read. Each function there returns its reply in Celery's format.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final

from django.db.models import QuerySet
from django.db.models.functions import Now
from kombu.matcher import match
from kombu.utils.functional import maybe_list

from ...adapters.django_tests import is_test_run
from ...definitions.privacy.encryption import stored_arguments
from ...exceptions import OperationError, PgJobsError
from ...models import ActiveJob, JobWorker
from ...models.celery import CeleryRevocation
from ...models.workers import is_unresponsive
from ...producer.options import to_aware_utc
from ...shards import ask_each
from ...states import JobStatus
from ...store.celery.tasks import REVOCATION_LIFETIME
from ..loading import find_app, load_app
from ..messages import STAMP_PREFIX, find_task_id, read_call
from . import revoking

#: The most tasks that a reply lists from each shard.
_LISTED_AT_MOST: Final = 1_000

#: The commands that Celery's workers and monitors send by themselves.
_IGNORED: Final = frozenset({"hello", "heartbeat", "enable_events"})


@dataclass(frozen=True, slots=True)
class _Node:
    """The workers on one host, which Celery knows as ``celery@host``.

    ``is_first`` is true for the first node that replies to a command. Only that one reports the
    unclaimed tasks, which belong to no worker.
    """

    name: str
    workers: list[JobWorker]
    is_first: bool


@dataclass(slots=True)
class Answer:
    """The answer to a command, as read from the tables.

    Attributes:
        replies: One for each host with a responsive ``pgjobs_worker`` and no ``celery worker``.
        is_for_celery: Whether Celery's own workers, or beat, need the command too.
        waiting: The tasks that no worker holds, if the command asks and no reply has them.
    """

    replies: list[dict[str, Any]]
    is_for_celery: bool
    waiting: Any = None

    def add_waiting(self, reply: Any) -> Any:
        """Add the waiting tasks to the first reply of Celery's workers. Later ones get none."""
        waiting = self.waiting
        self.waiting = None
        # Both are lists for "scheduled", and dicts for "query_task". Otherwise there is nothing to
        # add, or the reply is an error.
        if type(waiting) is not type(reply):
            return reply
        return reply + waiting if isinstance(reply, list) else waiting | reply


def carry_out(command: dict[str, Any]) -> Answer:
    """Carry out a command, as far as the tables can.

    Raises:
        OperationError: The command needs a ``celery worker``, but this database role may not send
            commands, or only ``pgjobs_worker`` is running.
    """
    method = command["method"]
    arguments = command.get("arguments") or {}
    # Whether this database role may send commands to Celery's own workers.
    may_send_to_celery = revoking.may_send_commands()
    wants_replies = "reply_to" in command
    # The workers are needed to decide whether to send the command on, and to reply in their names.
    workers = _on_all_shards(_read_workers) if may_send_to_celery or wants_replies else []
    is_for_celery = may_send_to_celery and any(
        revoking.is_celery_worker(worker.worker_id) for worker in workers
    )
    nodes = _list_nodes(command, workers) if wants_replies else []
    if may_send_to_celery and _may_be_for_beat(command, nodes):
        is_for_celery = True
    answer = Answer(replies=[], is_for_celery=is_for_celery)
    if method in _ACTIONS:
        reply = _ACTIONS[method](**arguments)
        answer.replies = [{node.name: reply} for node in nodes]
    elif method in _INSPECTIONS:
        answer.replies = [{node.name: _INSPECTIONS[method](node, **arguments)} for node in nodes]
        # No pgjobs_worker replies, and Celery's workers don't know the tasks that wait in the
        # tables. Read those now, to add them to the first reply of a Celery worker.
        if method in {"scheduled", "query_task"} and is_for_celery and not nodes:
            answer.waiting = _INSPECTIONS[method](_Node("", [], is_first=True), **arguments)
    elif method not in _IGNORED and not is_for_celery:
        # Only a celery worker knows this command, and none will get it. If the role may send it
        # and no worker of either kind is running, it just gets no reply, as on a broker.
        if may_send_to_celery and not workers:
            return answer
        raise OperationError(
            f"The command {method!r} needs a running celery worker, and the privileges of the "
            f"worker or admin role. pgjobs_worker knows {', '.join([*_ACTIONS, *_INSPECTIONS])}."
        )
    return answer


def count(queue: str) -> int:
    """Return how many jobs are ready to run in a queue."""
    # A worker asks for the size of its command queue. A query would open a connection that the
    # worker never closes.
    if queue.endswith(".pidbox"):
        return 0
    return sum(ask_each(lambda: ActiveJob.objects.pending().of_queue(queue).count()).values())


def _on_all_shards(read: Callable[[], Iterable[Any]]) -> list[Any]:
    return [row for rows in ask_each(lambda: list(read())).values() for row in rows]


def _read_workers() -> QuerySet[JobWorker]:
    workers: QuerySet[JobWorker] = JobWorker.objects.annotate(is_alive=~is_unresponsive())
    return workers


def _list_nodes(command: dict[str, Any], workers: list[Any]) -> list[_Node]:
    """Return the hosts with a responsive ``pgjobs_worker`` that a command is addressed to."""
    # Leave out hosts with a celery worker, which replies by itself, by default under the same
    # name.
    celery_hosts = {
        worker.hostname for worker in workers if revoking.is_celery_worker(worker.worker_id)
    }
    by_name: defaultdict[str, dict[str, JobWorker]] = defaultdict(dict)
    for worker in workers:
        if worker.is_alive and worker.hostname not in celery_hosts:
            by_name[f"celery@{worker.hostname}"][worker.worker_id] = worker
    destination = command.get("destination")
    pattern = command.get("pattern")
    names = [
        name
        for name in sorted(by_name)
        if (not destination or name in destination)
        and (not pattern or match(name, pattern, command.get("matcher")))
    ]
    return [_Node(name, list(by_name[name].values()), is_first=name == names[0]) for name in names]


def _may_be_for_beat(command: dict[str, Any], nodes: list[_Node]) -> bool:
    """Return whether ``celery beat`` may answer a command. It has no row among the workers."""
    # In a test run, the connection that waits for replies would block dropping the database.
    if command["method"] != "ping" or is_test_run():
        return False
    destination = command.get("destination")
    return not destination or not {node.name for node in nodes}.issuperset(destination)


def _list_ids(task_ids: Any) -> list[str]:
    """Read one id or any collection of them, as Celery's commands do."""
    return [str(task_id) for task_id in maybe_list(task_ids) or ()]


def _revoke(task_id: Any, terminate: bool = False, **ignored: Any) -> dict[str, str]:
    ids = _list_ids(task_id)
    revoking.revoke(find_app(), ids, terminate=terminate)
    return {"ok": f"tasks {ids} flagged as revoked"}


def _revoke_stamped(headers: Any, terminate: bool = False, **ignored: Any) -> dict[str, str]:
    if isinstance(headers, list):
        # From the command line.
        headers = dict(header.split("=", 1) for header in headers)
    stamps = {name: list(maybe_list(values) or ()) for name, values in headers.items()}
    revoking.revoke_stamped(stamps, terminate=terminate)
    suffix = "" if terminate else ", but not terminated"
    return {"ok": f"headers {headers} flagged as revoked{suffix}"}


def _describe(job: ActiveJob, node: _Node, safe: bool | None) -> dict[str, Any]:
    """Describe a task as Celery's ``Request.info`` would.

    With ``safe``, the arguments are given as the sender's text summary instead of as values.
    """
    try:
        call = read_call(stored_arguments(job, with_files=False))
    except PgJobsError:
        call = None
    args: Any
    kwargs: Any
    if call is None:
        args, kwargs = None, None
    elif safe or call.args is None:
        args, kwargs = call.args_repr, call.kwargs_repr
    else:
        args, kwargs = call.args, call.kwargs
    started: datetime | None = job.locked_at
    return {
        "id": find_task_id(job.meta),
        "name": job.job_name,
        "type": job.job_name,
        "args": args,
        "kwargs": kwargs,
        "hostname": node.name,
        "time_start": to_aware_utc(started).timestamp() if started else None,
        "acknowledged": started is not None and job.max_attempts == 1,
        "delivery_info": {
            "exchange": "",
            "routing_key": job.queue_name,
            "priority": job.priority,
            "redelivered": False,
        },
        "worker_pid": None,
    }


def _list_jobs(jobs: Callable[[], QuerySet[ActiveJob]]) -> list[ActiveJob]:
    return _on_all_shards(lambda: jobs()[:_LISTED_AT_MOST])


def _active(node: _Node, safe: bool | None = False, **ignored: Any) -> list[dict[str, Any]]:
    ids = [worker.worker_id for worker in node.workers]
    jobs = _list_jobs(
        lambda: revoking.task_jobs() & ActiveJob.objects.running().filter(locked_by__in=ids)
    )
    return [_describe(job, node, safe) for job in jobs]


def _scheduled(node: _Node, safe: bool | None = False, **ignored: Any) -> list[dict[str, Any]]:
    if not node.is_first:
        return []
    jobs = _list_jobs(
        lambda: (revoking.task_jobs() & ActiveJob.objects.waiting()).order_by("scheduled_at")
    )
    return [
        {
            "eta": to_aware_utc(job.scheduled_at).isoformat(),
            # Celery reports the priority of the entry in its timer, which is 6 for every task.
            "priority": 6,
            "request": _describe(job, node, safe),
        }
        for job in jobs
    ]


def _query_task(node: _Node, ids: Any, **ignored: Any) -> dict[str | None, Any]:
    """Describe the tasks with these ids that a node runs. The first node adds unclaimed ones."""
    worker_ids = {worker.worker_id for worker in node.workers}
    tasks = {}
    for job in _list_jobs(lambda: revoking.find_jobs(_list_ids(ids))):
        belongs_to_node = job.locked_by in worker_ids if job.locked_by else node.is_first
        if belongs_to_node:
            state = "active" if job.status == JobStatus.RUNNING else "reserved"
            tasks[find_task_id(job.meta)] = [state, _describe(job, node, safe=False)]
    return tasks


def _registered(node: _Node, builtins: bool = False, **ignored: Any) -> list[str]:
    app = load_app()
    names = sorted(app.tasks) if app is not None else []
    return [name for name in names if builtins or not name.startswith("celery.")]


def _revoked(node: _Node, **ignored: Any) -> list[str]:
    revoked = CeleryRevocation.objects.filter(revoked_at__gt=Now() - REVOCATION_LIFETIME)
    ids = revoked.exclude(key__startswith=STAMP_PREFIX).order_by("-revoked_at")
    return list(ids.values_list("key", flat=True)[:_LISTED_AT_MOST])


def _stats(node: _Node, **ignored: Any) -> dict[str, Any]:
    first = node.workers[0]
    return {
        "pid": first.pid,
        "uptime": round((first.heartbeat_at - first.started_at).total_seconds()),
        "total": {},
        "broker": {"transport": "pgjobs"},
        "pool": {"max-concurrency": sum(worker.concurrency for worker in node.workers)},
    }


def _active_queues(node: _Node, **ignored: Any) -> list[dict[str, Any]]:
    names = sorted({name for worker in node.workers for name in worker.queues})
    return [{"name": name, "routing_key": name, "exchange": {"name": name}} for name in names]


_ACTIONS: Final[dict[str, Callable[..., Any]]] = {
    "revoke": _revoke,
    "terminate": lambda task_id, **ignored: _revoke(task_id, terminate=True),
    "revoke_by_stamped_headers": _revoke_stamped,
}

_INSPECTIONS: Final[dict[str, Callable[..., Any]]] = {
    "ping": lambda node, **ignored: {"ok": "pong"},
    "active": _active,
    "active_queues": _active_queues,
    "query_task": _query_task,
    "registered": _registered,
    # A prefetched job counts as running, so it is listed as active.
    "reserved": lambda node, **ignored: [],
    "revoked": _revoked,
    "scheduled": _scheduled,
    "stats": _stats,
}
