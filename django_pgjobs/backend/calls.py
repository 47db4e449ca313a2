"""Turn the calls of a task into jobs that are ready to be inserted."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import fields
from datetime import datetime
from functools import partial
from typing import Any, Final, NamedTuple
from weakref import WeakSet

from ..adapters.compat import Task, TaskResult, TaskResultStatus
from ..arguments.codec import to_json
from ..arguments.payloads import encode
from ..conf import get_settings
from ..definitions.definition import JobDefinition
from ..definitions.django_tasks import DjangoTaskDefinition
from ..exceptions import PayloadTooLarge
from ..producer.enqueueing import new_job
from ..producer.guards.secrets import protect_arguments
from ..producer.options import EnqueueOptions
from ..schema.job_meta import RESULT_TOKEN, RUN_AFTER
from ..store.job_rows import NewJob
from ..utils.result_ids import format_result_id, new_token
from .results import as_json_argument, new_result

logger = logging.getLogger("django_pgjobs.backend")

#: The tasks that this process has enqueued with arguments that don't match their function.
_warned: Final[WeakSet[JobDefinition]] = WeakSet()

_JSON_SCALARS: Final = frozenset({type(None), bool, int, float, str})


class Call(NamedTuple):
    """A call's job, its ``args`` and ``kwargs``, and the random part of its result's id."""

    job: NewJob
    arguments: dict[str, Any]
    token: str

    def result(
        self, task: Task[..., Any], job_id: int, enqueued_at: datetime | None
    ) -> TaskResult[..., Any]:
        """Return the result of the job that was inserted."""
        result_id = format_result_id(job_id, self.token)
        return new_result(task, result_id, TaskResultStatus.READY, enqueued_at, self.arguments)


class CallEncoder:
    """Validates and encodes the calls of one task."""

    def __init__(self, task: Task[..., Any], definition: JobDefinition) -> None:
        self._definition = definition
        self._options = EnqueueOptions(
            queue=task.queue_name, priority=int(task.priority), at=task.run_after
        )
        self._meta = {RUN_AFTER: task.run_after.isoformat()} if task.run_after else {}
        self._has_keys = bool(definition.key_arguments or definition.tenant_by)
        # By the count and the names of the arguments: a call, and what copies its job.
        self._models: dict[tuple[object, ...], tuple[Call, Callable[[], NewJob]]] = {}

    def encode(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Call:
        """Return a call, or raise like ``enqueue``."""
        arguments = {"args": as_json_argument(list(args)), "kwargs": as_json_argument(kwargs)}
        _warn_of_arguments(self._definition, arguments)
        token = new_token()
        try:
            job = new_job(
                self._definition, self._options, arguments, self._meta | {RESULT_TOKEN: token}
            )
        except PayloadTooLarge as error:
            error.args = (f"{error} If the task is another package's, raise that setting.",)
            raise
        return Call(job, arguments, token)

    def encode_next(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Call:
        """Like ``encode``, but copy an earlier job if only the payload and the token differ."""
        if self._has_keys or not _JSON_SCALARS.issuperset(map(type, (*args, *kwargs.values()))):
            return self.encode(args, kwargs)
        arguments = {"args": list(args), "kwargs": dict(kwargs)}
        stored_args = [to_json(value, ("args",)) for value in args]
        stored_kwargs = {name: to_json(value, ("kwargs", name)) for name, value in kwargs.items()}
        payload = encode({"args": stored_args, "kwargs": stored_kwargs})
        shape = len(args), *kwargs
        if shape not in self._models:
            call = self.encode(args, kwargs)
            if call.job.payload == payload:
                values = (getattr(call.job, field.name) for field in fields(NewJob))
                self._models[shape] = call, partial(NewJob, *values)
            return call
        model, copy_job = self._models[shape]
        # A character takes up to four bytes.
        may_be_large = 4 * len(payload) > get_settings().max_payload_bytes
        if may_be_large or protect_arguments(payload, self._definition, tenant_id=0) != payload:
            return self.encode(args, kwargs)
        token = new_token()
        job = copy_job()
        job.payload = payload
        job.meta = str(job.meta).replace(model.token, token)
        return Call(job, arguments, token)


def _warn_of_arguments(definition: JobDefinition, arguments: dict[str, Any]) -> None:
    """Warn, once per task, if the arguments don't match the task's function.

    This is no error, because Django accepts such a call, and a deploy may fix it.
    """
    if not isinstance(definition, DjangoTaskDefinition) or definition in _warned:
        return
    if error := definition.find_call_error(**arguments):
        _warned.add(definition)
        logger.warning("%s The task will fail in a worker that has this code.", error)
