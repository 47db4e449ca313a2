"""Turn a Celery message into a job. messages.py describes the stored form."""

from __future__ import annotations

import base64
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import lru_cache, partial
from time import monotonic, sleep
from typing import Any, Final

import psycopg
from celery import current_app
from django.db import Error, ProgrammingError, connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from kombu.utils import json

from ...arguments.task_arguments import PARAMETERS, positional_names
from ...conf import get_settings, get_shards
from ...definitions.definition import JobDefinition
from ...definitions.privacy.encryption import has_encrypted
from ...exceptions import EnqueueError
from ...handler.context import running_job
from ...handler.persistence import is_in_transaction
from ...producer.enqueueing import new_job
from ...producer.fast_path import fast_enqueue
from ...producer.guards.row_security import find_tenant_setting
from ...producer.guards.secrets import warn_of_secret
from ...producer.options import EnqueueOptions
from ...producer.tenants import default_tenant
from ...producer.transactions import check_transactions
from ...schema.job_meta import STAMPS, TASK_ID
from ...shards import on_shard, shard_for
from ...store.celery.tasks import find_sent_task
from ...store.connections.outages import failed_to_connect, is_unavailable
from ...store.connections.roles import set_tenant_setting
from ...store.enqueue import NewJob
from ..bookkeeping import (
    as_django_connection,
    connection_for_send,
    has_body_ended,
    joins_transaction,
)
from ..connections import ONE_RETRY, call_in_thread, call_retrying, is_in_test
from ..display import find_secret_argument
from ..messages import read_call, read_stamp_hashes
from ..outcomes import TaskLifecycle
from . import waiting
from .options import TransportOptions

#: Celery counts a task's retries itself. These attempts are only for workers that are lost.
MAX_ATTEMPTS: Final = 10

#: Seconds that the server gets to commit a statement whose connection was lost.
_COMMIT_WITHIN: Final = 0.2

#: How far the clock of a new primary may be ahead of the old one's.
_CLOCK_SKEW: Final = timedelta(minutes=1)

_CANNOT_WRITE_ERRORS: Final = (
    psycopg.errors.InFailedSqlTransaction,
    psycopg.errors.ReadOnlySqlTransaction,
)

_MIGRATE_FIRST: Final = (
    "Run 'manage.py migrate django_pgjobs' before sending a task. If a migration sends it, then "
    "add the newest migration of django_pgjobs to its dependencies, for new and test databases."
)


class TaskDefinition(JobDefinition):
    """The definition of a job that stands for a Celery task."""

    __slots__ = ()

    is_foreign = True
    lifecycle = TaskLifecycle()


@dataclass(frozen=True, slots=True)
class OutgoingMessage:
    """A message as kombu has prepared it, on its way to a queue."""

    queue: str
    message: dict[str, Any]
    options: TransportOptions

    @property
    def headers(self) -> dict[str, Any]:
        """The message's headers."""
        headers: dict[str, Any] = self.message["headers"]
        return headers

    @property
    def priority(self) -> Any:
        """The priority as the sender gave it."""
        return self.message["properties"].get("priority") or 0

    @property
    def eta(self) -> datetime | None:
        """When the task is due, or None for now."""
        return read_time_header(self.headers, "eta")

    def to_job(self, *, tenant: int | None = None, claims: int = 0) -> NewJob:
        """Return the job's row. For a retry, ``claims`` is how often its job has been claimed.

        Raises:
            InvalidOption, InvalidPayload: as for any enqueue.
        """
        headers = self.headers
        options = EnqueueOptions().changed(
            queue=self.queue,
            at=self.eta,
            priority=self.options.job_priority(self.priority),
            tenant=default_tenant() if tenant is None else tenant,
        )
        meta: dict[str, Any] = {TASK_ID: str(headers["id"])}
        if stamps := read_stamp_hashes(headers):
            meta[STAMPS] = stamps
        arguments = self._pack(claims)
        job = new_job(_sending_definition(headers["task"]), options, arguments, meta)
        if not has_encrypted(job.payload):
            _warn_of_secrets(arguments)
        return job

    def _pack(self, claims: int) -> dict[str, Any]:
        """Return the job's two arguments: the message's body, and the rest as its envelope.

        The envelope also records ``claims``, by which a worker recognizes a redelivered message.
        """
        envelope = {**self.message, "queue": self.queue, "claims": claims}
        body = envelope.pop("body")
        is_json = envelope["content-type"] == "application/json"
        envelope["is_text"] = is_json and "compression" not in self.headers
        if isinstance(body, str):
            body = body.encode()
        text = body.decode() if envelope["is_text"] else base64.b64encode(body).decode()
        return {"envelope": json.dumps(envelope), "body": text}

    def send(self) -> None:
        """Enqueue the job, in the caller's transaction unless the task has opted out."""
        job = self.to_job()
        alias = shard_for(tenant=job.tenant_id, queue=job.queue)
        if self.options.is_immediate(job.job_name) and _is_in_transaction():
            # Send from another thread, whose connection is outside the caller's transaction.
            call_in_thread(partial(self._send_once, alias, job, _tenant_setting(alias, job)))
            return
        # Check that the caller's transaction isn't on another shard than the job. Ignore a
        # transaction that a returned task has left open, because the send doesn't join it.
        if get_settings().shards and (not has_body_ended() or joins_transaction()):
            check_transactions([alias])
        self._send_once(alias, job)
        waiting.note_sent(alias, str(self.headers["id"]))

    def _send_once(self, alias: str, job: NewJob, tenant: str = "") -> None:
        """Insert the job, and retry during an outage without inserting it twice.

        If the connection fails during the insert, the row may have been committed all the same. So
        the next try first looks for it. ``tenant`` is the row-level security setting to use, if
        any.
        """
        started = monotonic()
        unconfirmed_error: Error | None = None

        def send() -> None:
            nonlocal unconfirmed_error
            with connection_for_send(alias) as connection:
                _check_connected(connection)
                if unconfirmed_error is not None and self._was_sent(
                    connection, job, started, unconfirmed_error
                ):
                    return
                try:
                    _insert(connection, job, tenant)
                except Error as error:
                    if is_unavailable(error) and not failed_to_connect(error):
                        unconfirmed_error = error
                    elif isinstance(error.__cause__, psycopg.errors.UndefinedTable):
                        error.add_note(_MIGRATE_FIRST)
                    _explain_refusal(error, connection, job)
                    raise

        conf = current_app.conf
        policy = conf.task_publish_retry_policy if conf.task_publish_retry else ONE_RETRY
        call_retrying(send, policy)

    def _was_sent(
        self,
        connection: BaseDatabaseWrapper,
        job: NewJob,
        started: float,
        unconfirmed_error: Error,
    ) -> bool:
        """Return whether an enqueue committed although its connection failed."""
        sleep(_COMMIT_WITHIN)
        running = running_job()
        try:
            return find_sent_task(
                connection,
                str(self.headers["id"]),
                job,
                after_id=running.id if running and running.database == connection.alias else 0,
                within=timedelta(seconds=monotonic() - started) + _CLOCK_SKEW,
            )
        except ProgrammingError:
            # The producer role may not read the history, so the outcome stays unknown. Raise the
            # connection's error, and let the caller decide whether to send again.
            raise unconfirmed_error from unconfirmed_error.__cause__


def read_time_header(headers: dict[str, Any], name: str) -> datetime | None:
    """Return the time in a header, if there is one. Celery reads a naive time as UTC."""
    if not (text := headers.get(name)):
        return None
    time = datetime.fromisoformat(text)
    return time if time.tzinfo else time.replace(tzinfo=UTC)


def _warn_of_secrets(arguments: dict[str, Any]) -> None:
    """Warn if a task's arguments look like a secret and would be stored unencrypted."""
    conf = get_settings()
    if conf.secrets == "allow" or conf.encrypt or (call := read_call(arguments)) is None:
        return
    if (name := find_secret_argument(call, _find_parameters(call.name))) is not None:
        warn_of_secret(call.name, name)


def _find_parameters(name: str) -> list[str]:
    # Look up the task for its parameter names, but only if Celery has already finalized the app.
    # Reading app.tasks would finalize it, and our registry would import every task module.
    return _positional_parameters(current_app.tasks.get(name) if current_app.finalized else None)


@lru_cache(maxsize=4096)
def _positional_parameters(task: Any) -> list[str]:
    return [] if task is None else positional_names(task.run)


def _check_connected(connection: BaseDatabaseWrapper) -> None:
    """Raise if the server has closed an idle connection. This costs no round trip."""
    if connection.connection is not None and not is_in_transaction(connection):
        with connection.wrap_database_errors:
            # The first read may only get the server's last message.
            connection.connection.pgconn.consume_input()
            connection.connection.pgconn.consume_input()


def _explain_refusal(error: Error, connection: BaseDatabaseWrapper, job: NewJob) -> None:
    """Add advice to the error if the caller's transaction is read-only or has failed.

    A send to a broker would have worked there, so the caller may not expect the error.
    """
    if is_in_transaction(connection) and (
        isinstance(error, transaction.TransactionManagementError)
        or isinstance(error.__cause__, _CANNOT_WRITE_ERRORS)
    ):
        advice = (
            f"The task {job.job_name!r} is sent in the open transaction, which has failed or is "
            "read-only. Send it after that transaction, or list it in "
            "broker_transport_options['immediate_tasks']."
        )
        error.args = (f"{error}\n{advice}",)


def _tenant_setting(alias: str, job: NewJob) -> str:
    """Return the caller's tenant for row-level security, or the job's if it can't be read.

    An error report is often sent from a transaction that has failed, and runs no more queries.
    """
    tenant = find_tenant_setting(alias)
    return str(job.tenant_id) if tenant is None else tenant


def _insert(connection: BaseDatabaseWrapper, job: NewJob, tenant: str) -> None:
    querying = partial(_querying, connection, tenant)
    shard = on_shard(connection.alias) if get_settings().shards else nullcontext()
    with shard, fast_enqueue(job, around_queries=querying):
        # Entering the block has inserted the job. Its id isn't needed, because Celery has its own
        # id for the task, and there is nothing else to write.
        pass


@contextmanager
def _querying(connection: BaseDatabaseWrapper, tenant: str) -> Iterator[None]:
    """Run the block's queries on ``connection``, with ``tenant`` for row-level security if set."""
    block = transaction.atomic(using=connection.alias) if tenant else nullcontext()
    with as_django_connection(connection), block:
        if tenant:
            set_tenant_setting(connection, tenant)
        yield


def _is_in_transaction() -> bool:
    """Return whether a rollback could undo an enqueue. What a test sends must stay in the test."""
    in_use = [connections[alias] for alias in {*get_shards(), "default"}]
    is_open = any(map(is_in_transaction, in_use))
    return is_open and not any(map(is_in_test, in_use))


# A producer needs only the name, so send_task() works without the task's code.
@lru_cache(maxsize=4096)
def _sending_definition(name: str) -> TaskDefinition:
    def handler(*, envelope: str, body: str) -> None:
        raise EnqueueError("This definition is only for sending a task.")

    vars(handler)[PARAMETERS] = partial(_find_parameters, name)
    return TaskDefinition(name=name, function=handler, max_attempts=MAX_ATTEMPTS)
