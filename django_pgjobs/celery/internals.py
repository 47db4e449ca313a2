"""Everything that we use of Celery and that it doesn't document. Tested with 5.5 to 5.7.

Celery's terms that appear here:

- The *tracer* is the function that Celery builds for each task. It calls the task's own function
  (the *body*), stores the result, sends the signals and continues a chain.
- A *Request* is the worker's object for one received message.
- The Django *fixup* is Celery's code that sets up Django, and closes connections around tasks.
- A *bootstep* is a component that Celery's worker starts and stops.
- A child of the prefork pool *accepts* a task by telling the parent that it has begun.
"""

from __future__ import annotations

import logging
import sys
from collections.abc import Callable
from contextlib import suppress
from copy import copy
from functools import cache, partial
from inspect import isfunction, signature, unwrap
from pkgutil import resolve_name
from typing import Any, Final
from weakref import ref

from billiard import einfo  # type: ignore[import-untyped]
from celery import _state, group, signals, states, uuid
from celery.app import trace
from celery.exceptions import WorkerLostError
from celery.fixups.django import DjangoFixup
from celery.utils.functional import _regen, maybe_list
from celery.worker import state as worker_state

from ..adapters import Assumption
from ..outcomes import ChosenOutcome, as_error

#: The attributes that we read, patch or override, by owner. They are checked, because an override
#: of a method that Celery has renamed would silently go unused.
CLIENT_NAMES: Final = {
    "celery.backends.base:KeyValueStoreBackend": "_store_result _get_result_meta",
    "celery.backends.base:Backend": "_ensure_not_eager",
    "celery.result:AsyncResult": "_maybe_set_cache get wait state status",
    "celery.result:ResultSet": "join join_native",
    "celery:Celery": "_fixups _autodiscover_tasks",
    "celery:Task": "_get_exec_options on_replace __trace__",
    "kombu.transport.virtual:Channel": "_get _put _size _purge _delete _inplace_augment_message",
    "kombu.transport.virtual.exchange:TopicExchange": "key_to_pattern",
}
WORKER_NAMES: Final = CLIENT_NAMES | {
    "billiard.pool:ApplyResult": "_write_to",
    "celery:_state": "_set_task_join_will_block",
    "celery.app.amqp:Queues": "_consume_from",
    "celery.app:trace": (
        "build_tracer setup_worker_optimizations reset_worker_optimizations LOG_RECEIVED"
    ),
    "celery.concurrency.asynpool:AsynPool": "on_partial_read process_flush_queues",
    "celery.concurrency.asynpool:ResultHandler": "_flush_outqueue",
    "celery.fixups.django:DjangoWorkerFixup": "_close_database",
    "celery.worker.request:Request": "_payload _context _announce_revoked _already_cancelled",
    "celery.worker:state": "revoked revoked_stamps active_requests should_stop should_terminate",
}

#: Seconds in which a stopping prefork pool looks at the results of all its children.
_READ_WITHIN: Final = 0.02


def _probe(names: dict[str, str]) -> bool:
    """Raise if an attribute is missing. Return whether a tracer's result has the known form."""
    for owner, attributes in names.items():
        for attribute in attributes.split():
            resolve_name(f"{owner}.{attribute}")
    return bool(trace.trace_ok_t._fields == ("retval", "info", "runtime", "retstr"))


CLIENT: Final = Assumption("Celery", "tasks can't be sent safely", partial(_probe, CLIENT_NAMES))
WORKER: Final = Assumption("Celery", "tasks can't be run safely", partial(_probe, WORKER_NAMES))


def list_apps() -> list[Any]:
    """Return the current app and the default app, without creating one."""
    return [app for app in (_state._tls.current_app, _state.default_app) if app is not None]


def import_tasks(app: Any) -> None:
    """Import the modules of ``autodiscover_tasks()``, ``imports`` and ``include``.

    This doesn't send ``import_modules``, whose other receivers are a worker's startup code.
    """
    CLIENT.require()
    for receiver in list_receivers("import_modules"):
        if getattr(receiver, "fun", None) == app._autodiscover_tasks:
            receiver()
    for module in app.loader.default_modules:
        app.loader.import_task_module(module)
    app.finalize()


@cache
def import_tasks_as_worker(app: Any) -> None:
    """Import as Celery's worker does, without setting up Django and running its checks again."""
    CLIENT.require()
    for fixup in _django_fixups(app):
        # Celery 5.7 connects it for one sender.
        for sender in (app, None):
            signals.import_modules.disconnect(fixup.on_import_modules, sender=sender)
    app.loader.import_default_modules()
    app.finalize()


def disable_connection_fixup(app: Any) -> None:
    """Keep Celery from closing Django's connections around each task, despite CONN_MAX_AGE."""
    for fixup in _django_fixups(app):
        signals.task_prerun.disconnect(fixup.worker_fixup.on_task_prerun)
        signals.task_postrun.disconnect(fixup.worker_fixup.on_task_postrun)
        signals.worker_process_init.disconnect(fixup.worker_fixup.on_worker_process_init)


def call_before_closing(app: Any, callback: Callable[[bool], None]) -> None:
    """Call back whenever Celery is about to close Django's connections around a task.

    The argument is whether it closes all of them. Celery 5.5 respects ``CONN_MAX_AGE``.
    """

    def announce(close: Callable[..., None], closes_all: bool, **options: Any) -> None:
        try:
            callback(closes_all)
        finally:
            close(**options)

    for fixup in _django_fixups(app):
        close = fixup.worker_fixup._close_database
        closes_all = "force" not in signature(close).parameters
        fixup.worker_fixup._close_database = partial(announce, close, closes_all)


def _django_fixups(app: Any) -> list[Any]:
    return [fixup for fixup in app._fixups if isinstance(fixup, DjangoFixup)]


def become_worker(app: Any, hostname: str) -> None:
    """Make ``app`` the default of all threads, and let a task's own ``__call__`` use super()."""
    trace.setup_worker_optimizations(app, hostname)


def stop_being_worker(app: Any) -> None:
    """Remove the patch of ``Task.__call__`` that ``become_worker`` has made."""
    trace.reset_worker_optimizations(app)


def forbid_waiting() -> None:
    """Make ``get()`` raise in a task, as it does in Celery's process pool."""
    _state._set_task_join_will_block(True)


def build_tracer(task: Any, hostname: str) -> Any:
    """Return the function that runs a task, stores its result and sends its signals."""
    # Look it up on the module at each call, because Sentry replaces it there.
    return trace.build_tracer(task.name, task, task.app.loader, hostname, app=task.app)


def get_worker_tracer(task: Any) -> Any:
    """Return the tracer that Celery's worker has built for a task."""
    return task.__trace__


def call_after_body(tracer: Any, callback: Callable[[bool], None]) -> None:
    """Make a tracer say whether its task's body has returned or raised, or warn that it can't.

    Celery sends no signal before it continues a chain. Wrapping ``task.run`` instead would mislead
    the add-ons that inspect it, and miss a custom ``__call__``.
    """
    # Sentry wraps the tracer. Another add-on may replace it, so each one is checked.
    function = unwrap(tracer)
    if not isfunction(function) or "fun" not in (names := function.__code__.co_freevars):
        _warn_of_tracer()
        return
    # The tracer calls the body through its closure variable "fun". Wrap that value, only once.
    cell = (function.__closure__ or ())[names.index("fun")]
    body = cell.cell_contents
    is_wrapped = getattr(body, "func", None) is _run_body
    if not is_wrapped:
        cell.cell_contents = partial(_run_body, body, callback)


@cache
def _warn_of_tracer() -> None:
    logging.getLogger("django_pgjobs.worker").warning(
        "The internals of Celery have changed, or an add-on has replaced its tracer, so a task "
        "that returns in a transaction or without autocommit loses the rest of its chain."
    )


def _run_body(body: Any, callback: Callable[[bool], None], /, *args: Any, **kwargs: Any) -> Any:
    has_returned = False
    try:
        result = body(*args, **kwargs)
        has_returned = True
    except ChosenOutcome as outcome:
        # Celery has no such outcomes, and reports only an Exception as a task's failure.
        as_error(outcome)
        raise
    finally:
        callback(has_returned)
    return result


def run_tracer(tracer: Any, request: Any) -> tuple[tuple[int, Any, Any], BaseException | None]:
    """Run a task. Return the argument of ``Request.on_success``, and the task's exception."""
    args, kwargs, embed = request._payload
    context = {**request.request_dict, **(embed or {}), "is_eager": False}
    result, failure, runtime, text = tracer(request.id, args, kwargs, context)
    # Celery's format is (has failed, the failure or the result's text, seconds).
    if failure:
        return (1, result, runtime), failure.retval
    return (0, text, runtime), None


def log_received(request: Any) -> None:
    """Log the line with which Celery's worker reports a message."""
    data = {"id": request.id, "name": request.name, "eta": request.eta}
    data |= {"args": request.argsrepr, "kwargs": request.kwargsrepr}
    trace.get_logger("celery.worker.strategy").info(trace.LOG_RECEIVED, data, extra={"data": data})


def is_outcome_record(record: logging.LogRecord) -> bool:
    """Return whether a log record is the tracer's line about how a task has ended."""
    return record.name == trace.logger.name and hasattr(record, "data")


def announce_revoked(request: Any, *, was_running: bool) -> None:
    """Store a task as revoked, tell its chord, and send ``task_revoked``."""
    reason = "terminated" if was_running else "revoked"
    # Celery's parameters are reason, terminated, signum and expired.
    request._announce_revoked(reason, was_running, None, False)


def is_revoked(task_id: str) -> bool:
    """Return whether this process remembers a task as revoked or expired."""
    return task_id in worker_state.revoked


def forget_revocation(task_id: str) -> None:
    """Make this process forget that a task was revoked or has expired, so that it can run."""
    worker_state.revoked.discard(task_id)


def is_cancelled(request: Any) -> bool:
    """Return whether Celery's worker has stopped a task, as it does in a cold shutdown."""
    return bool(request._already_cancelled)


def is_terminated(request: Any) -> bool:
    """Return whether Celery's worker has begun to report a started task as revoked."""
    has_revoked_stamp = any(
        value in maybe_list(worker_state.revoked_stamps.get(name, []))
        for name, values in (request.stamps or {}).items()
        for value in maybe_list(values) or ()
    )
    is_active = request in worker_state.active_requests
    return not is_active and (is_revoked(request.id) or has_revoked_stamp)


def forget_request(request: Any) -> None:
    """Drop a request from the sets that Celery's worker keeps, whichever way it ended."""
    worker_state.task_ready(request)


def mark_as_failure(request: Any, error: BaseException) -> None:
    """Store a task as failed, and tell its errbacks, chain and chord."""
    request.task.backend.mark_as_failure(
        request.id, error, request=request._context, store_result=request.store_errors
    )


def announce_failure(request: Any, error: BaseException, info: Any) -> None:
    """Like ``mark_as_failure``, and send ``task_failure``. ``info`` is an ExceptionInfo."""
    mark_as_failure(request, error)
    signals.task_failure.send(
        request.task, task_id=request.id, exception=error, args=request.args,
        kwargs=request.kwargs, traceback=error.__traceback__, einfo=info,
    )  # fmt: skip


def announce_lost(request: Any, message: str) -> None:
    """Tell a request that its process has died, as Celery's pool would."""
    try:
        # Raise it, because ExceptionInfo() reads the exception that is being handled.
        raise WorkerLostError(message)
    except WorkerLostError:
        # Without return_ok, Celery logs an error, which would be a second event in Sentry.
        request.on_failure(einfo.ExceptionInfo(), return_ok=True)


def fail_chord_body(backend: Any, body: Any, error: BaseException) -> None:
    """Store the failure of a body that was never sent, and call its errbacks."""
    if not isinstance(body, group):
        # Celery 5.5 raises for a chain, which has no id of its own.
        backend.chord_error_from_stack(body if body.id else body.clone(task_id=uuid()), error)
    elif hasattr(backend, "_handle_group_chord_error"):
        # Celery would also revoke the group's tasks, which then couldn't run after a redrive. So
        # give it a copy of the group whose revoke() does nothing.
        results = body.freeze()
        body = copy(body)
        results.revoke = lambda: None
        body.freeze = lambda: results
        backend.chord_error_from_stack(body, error)
    else:
        for member in body.tasks:
            fail_chord_body(backend, backend.app.signature(member), error)


def is_lazy(members: Any) -> bool:
    """Return whether a group's members come from a generator, which iterating would send."""
    return isinstance(members, _regen)


def list_receivers(name: str) -> list[Any]:
    """Return the receivers of one of Celery's signals, for any sender."""
    entries = getattr(signals, name).receivers
    receivers = (receiver() if isinstance(receiver, ref) else receiver for _, receiver in entries)
    return [receiver for receiver in receivers if receiver is not None]


def has_succeeded(backend: Any, task_id: str) -> bool:
    """Return whether a result backend has stored a task's success."""
    return stores_results(backend) and backend.get_state(task_id) == states.SUCCESS


def stores_results(backend: Any) -> bool:
    """Return whether a result backend can be asked for the state of any task."""
    return backend.as_uri() not in {"disabled://", "rpc://"}


def accepts_queue(app: Any, queue: str) -> bool:
    """Return whether an app can send tasks to a queue."""
    queues = _copy_amqp(app).queues
    return bool(queues.create_missing) or queue in queues


def list_queues(app: Any) -> list[Any]:
    """Return the queues that an app knows."""
    return list(_copy_amqp(app).queues.values())


def has_chosen_queues(app: Any) -> bool:
    """Return whether a worker was told which queues to consume, as with ``-Q``."""
    return app.amqp.queues._consume_from is not None


def find_routed_queue(task: Any) -> str:
    """Return the queue to which a call without arguments or options is routed."""
    amqp = _copy_amqp(task.app)
    router = copy(amqp.router)
    # Routing adds a missing queue, which a worker before Celery 5.7 would then consume and purge.
    router.queues = amqp.Queues(list(router.queues.values()))
    name: str = router.route(dict(task._get_exec_options()), task.name)["queue"].name
    return name


def _copy_amqp(app: Any) -> Any:
    """Return a copy of ``app.amqp`` that is safe to read.

    The original caches its queues and routes when they are read, and then ignores later settings.
    """
    return copy(app.amqp)


def add_consumer_step(path: str) -> None:
    """Add a bootstep to the workers of all apps, because a transport doesn't know its own."""

    def add(**_: Any) -> None:
        steps = resolve_name("celery.worker.consumer:Consumer").Blueprint.default_steps
        if path not in steps:
            steps.append(path)

    # A process that only sends tasks needn't import the consumer.
    signals.worker_init.connect(add, weak=False)
    # With gevent, a worker loads its transport only after that signal.
    if "celery.apps.worker" in sys.modules or "celery.worker.consumer" in sys.modules:
        add()


def allow_gossip(driver: str) -> None:
    """Let Celery's workers talk to each other through a transport."""
    for step in ("Gossip", "Mingle"):
        resolve_name(f"celery.worker.consumer:{step}").compatible_transports.add(driver)


def count_slots(consumer: Any) -> int:
    """Return how many tasks Celery's worker can run at once."""
    if autoscaler := getattr(consumer.controller, "autoscaler", None):
        return int(autoscaler.max_concurrency)
    pool = consumer.pool
    return int(pool.num_processes if pool.active and not pool.is_green else pool.limit)


def _is_async_prefork(pool: Any) -> bool:
    return bool(pool.uses_semaphore and pool.flush)


def keep_sent_tasks(pool: Any) -> None:
    """Make a started prefork pool wait for every task that it has sent to a child.

    At a shutdown it forgets those that aren't accepted yet, although they run. Their outcomes
    would be lost, and each child would wait 30 seconds for its result to be read.
    """
    if not _is_async_prefork(pool):
        return
    flush = pool.flush
    results = pool._pool._cache

    def flush_unsent() -> None:
        sent = {key: result for key, result in results.items() if result._write_to}
        flush()
        results.update({key: result for key, result in sent.items() if not result.ready()})

    pool.flush = flush_unsent


def read_results_promptly(pool: Any) -> None:
    """Keep a started prefork pool from leaving results unread while it stops.

    It visits its children in turn, and sleeps half a second at each busy one. If the worker were
    killed meanwhile, tasks that had finished seconds before would be reported as lost.
    """
    if not _is_async_prefork(pool):
        return
    handler = pool._pool._result_handler
    read_or_sleep = handler._flush_outqueue

    def read_if_ready(fd: int, remove: Any, children: Any, on_message: Any) -> Any:
        # Celery deals with a child that is gone.
        with suppress(KeyError, OSError):
            if not children[fd].outq._reader.poll(_READ_WITHIN / len(children)):
                return None
        return read_or_sleep(fd, remove, children, on_message)

    handler._flush_outqueue = read_if_ready


def prevent_resending(pool: Any) -> None:
    """Keep a started prefork pool from resending a task that has killed the child that ran it.

    The pool resends a task that a dead child hasn't accepted. But if the child dies while the pool
    is replacing another one, its acceptance may still be unread.
    """
    if not _is_async_prefork(pool):
        return
    children = pool._pool
    resend_unless_accepted = children.on_partial_read

    def read_first(result: Any, child: Any) -> None:
        children.process_flush_queues(child)
        resend_unless_accepted(result, child)

    children.on_partial_read = read_first


def find_delivery_tag(args: Any) -> str:
    """Return the delivery tag in the arguments that a Request gives to the pool, or ""."""
    match args:
        case (_, _, {"properties": {"delivery_tag": str(tag)}}, *_):
            return tag
    return ""


def unwrap_exception(info: Any) -> BaseException:
    """Return the exception of an ExceptionInfo."""
    error: BaseException = info.exception
    return error.exc if isinstance(error, einfo.ExceptionWithTraceback) else error


def has_custom_strategy(task: Any) -> bool:
    """Return whether a task takes its messages in its own way, perhaps without a Request."""
    return bool(task.Strategy != "celery.worker.strategy:default")


def may_survive_crash(request: Any) -> bool:
    """Return whether Celery 5.7 may retry a task whose child has died, or has its success."""
    if getattr(request.task, "retry_on_worker_lost", False):
        return True
    return hasattr(request, "_success_was_stored") and bool(request._success_was_stored())


def is_worker_stopping() -> bool:
    """Return whether a signal has asked Celery's worker to stop. The flags are exit codes."""
    flags = worker_state.should_stop, worker_state.should_terminate
    return any(flag is not None and flag is not False for flag in flags)


def terminate_worker(exit_code: int) -> None:
    """Ask Celery's worker for a cold shutdown, from any thread."""
    worker_state.should_terminate = exit_code
