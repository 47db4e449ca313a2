"""What the site's web process does."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import ExitStack
from functools import cached_property
from http import HTTPStatus
from typing import Any, Final

from django.contrib.auth.models import Group
from django.db import connection, transaction
from django.test import Client

from django_pgjobs import enqueue_batch, enqueue_many
from django_pgjobs.views import progress_url

from . import jobs

_JOBS: Final[Mapping[str, Any]] = {
    "plain": jobs.plain,
    "one query": jobs.query,
    "releases the GIL": jobs.digest,
}


class Web:
    """The commands that the benchmark sends."""

    def __init__(self) -> None:
        self._client = Client()
        self._staged = ExitStack()

    def connect(self) -> int:
        """Open a new connection and run a query, as a request does. Return the backend's ID."""
        connection.close()
        Group.objects.first()
        return int(connection.connection.info.backend_pid)

    def request(self, name: str) -> None:
        """Do the work of a view that creates, adds to or polls a batch."""
        if name == "poll":
            assert self._client.get(self._batch_url).status_code == HTTPStatus.OK
            return
        with transaction.atomic():
            if name == "add to":
                jobs.plain.using(batch=self._batch).enqueue(0)
            else:
                _create_batch(1)

    def stage(self, name: str, size: int) -> None:
        """Enqueue a burst of jobs, which workers don't see until ``commit``."""
        self._staged.enter_context(transaction.atomic())
        enqueue_many(_JOBS[name].prepare(number) for number in range(size))

    def commit(self) -> None:
        """Commit the staged jobs."""
        self._staged.close()

    @cached_property
    def _batch(self) -> Any:
        return _create_batch(10)

    @cached_property
    def _batch_url(self) -> str:
        return progress_url(self._batch)


def _create_batch(size: int) -> Any:
    members = [jobs.plain.prepare(number) for number in range(size)]
    return enqueue_batch(members, on_success=jobs.plain.prepare(0))
