"""What the site's web process does."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import ExitStack
from functools import cached_property
from http import HTTPStatus
from itertools import count, islice
from typing import Any, Final

from django.contrib.auth.models import Group
from django.db import connection, transaction
from django.test import Client

from django_pgjobs import enqueue_batch, enqueue_many
from django_pgjobs.views import progress_url

from . import jobs, process_jobs

#: Options of a job's declaration or handler.
_DECLARED: Final[Mapping[str, Any]] = {
    "plain": jobs.plain,
    "one query": jobs.query,
    "releases the GIL": jobs.digest,
    "async": jobs.in_loop,
    "process pool": process_jobs.in_process,
    "result": jobs.result,
    "max_attempts=1": jobs.once,
    "atomic": jobs.atomic,
    "unique_by": jobs.unique,
    "unique_for": jobs.throttled,
    "debounce": jobs.debounced,
    "group_by": jobs.grouped,
    "concurrency": jobs.limited,
    "rate limit": jobs.rate_limited,
    "limit by key": jobs.limited_by_key,
    "breaker": jobs.guarded,
    "on_failure": jobs.hooked,
    "progress": jobs.progress,
    "one step": jobs.step,
    "one retry": jobs.flaky,
    "enqueues a job": jobs.spawn,
    "batch": jobs.plain,
    "growing batch": jobs.grow,
}
_BATCHED: Final = ("batch", "growing batch")

#: Options of an enqueue, from the job's number.
_USING: Final[Mapping[str, Callable[[int], dict[str, Any]]]] = {
    "idempotency_key": lambda number: {"idempotency_key": f"key-{number}"},
    "one group": lambda _: {"group": "only"},
    "after": lambda number: {"after": jobs.plain.enqueue(number)},
}


class Web:
    """The commands that the benchmark sends."""

    def __init__(self) -> None:
        self._numbers = count()
        self._client = Client()
        self._staged = ExitStack()

    def connect(self) -> int:
        """Open a new connection and run a query, as a request does. Return the backend's ID."""
        connection.close()
        Group.objects.first()
        return int(connection.connection.info.backend_pid)

    def request(self, name: str, times: int) -> None:
        """Do the work of a view. Most enqueue one job with the option ``name``."""
        for number in islice(self._numbers, times):
            if name == "poll a batch":
                assert self._client.get(self._batch_url).status_code == HTTPStatus.OK
            else:
                self._write(name, number)

    def stage(self, option: str, size: int) -> None:
        """Enqueue a burst of jobs, which workers don't see until ``commit``."""
        self._staged.enter_context(transaction.atomic())
        prepared = [_job(option, number).prepare(number) for number in islice(self._numbers, size)]
        if option in _BATCHED:
            _create_batch(prepared)
        else:
            enqueue_many(prepared)

    def commit(self) -> None:
        """Commit the staged jobs."""
        self._staged.close()

    @transaction.atomic
    def _write(self, name: str, number: int) -> None:
        if name == "Model.objects.create()":
            Group.objects.create(name=str(number))
        elif name == "add to a batch":
            jobs.plain.using(batch=self._batch).enqueue(number)
        elif name in _BATCHED:
            _create_batch([_job(name, number).prepare(number)])
        else:
            _job(name, number).enqueue(number)

    @cached_property
    def _batch(self) -> Any:
        return _create_batch([jobs.plain.prepare(number) for number in range(10)])

    @cached_property
    def _batch_url(self) -> str:
        return progress_url(self._batch)


def _job(option: str, number: int) -> Any:
    if option in _USING:
        return jobs.plain.using(**_USING[option](number))
    return _DECLARED[option]


def _create_batch(members: list[Any]) -> Any:
    return enqueue_batch(members, on_success=jobs.plain.prepare(0))
