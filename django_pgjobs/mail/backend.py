"""The email backend, which decides what to enqueue and what to send at once.

The *real backend* is the one that delivers, such as Django's SMTP backend. *Bulk mail*, such as a
newsletter, has its own job name, so that it doesn't hold up other mail.
"""

from __future__ import annotations

import email.policy
import inspect
import logging
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from contextvars import copy_context
from copy import copy
from traceback import walk_stack
from typing import Any, Final, TypeVar

from django.conf import settings
from django.core import mail
from django.core.exceptions import ImproperlyConfigured, SynchronousOnlyOperation
from django.core.mail import EmailMessage
from django.core.mail.backends import smtp
from django.core.mail.backends.base import BaseEmailBackend
from django.db import Error as DatabaseError
from django.db import connections, transaction
from django.views.decorators.debug import sensitive_variables

from .. import EnqueuedJob, JobRequest, PreparedJob, enqueue_many
from ..conf import get_settings
from ..exceptions import EnqueueError, PayloadTooLarge
from ..producer.enqueueing import enqueue_on_callers_shards, enqueue_one
from ..producer.transactions import list_transactions
from .delivery import create_backend, has_bulk_mail, send_bulk_email, send_email
from .options import choose_options, may_need_priority
from .repeats import NewMail
from .serialization import SENDGRID_ATTRIBUTES, StoredMessage, serialize
from .sizes import check_limits, check_size

logger = logging.getLogger("django_pgjobs")

#: A call with more messages than this sends bulk mail.
_BULK_THRESHOLD: Final = 10

_T = TypeVar("_T")


class EmailBackend(BaseEmailBackend):
    """Enqueues a job for each message, in the current transaction.

    When a job is retried within six hours of an error, a message that its failed attempts have
    committed counts as sent, unless it was cancelled or has expired unsent.

    Args:
        fail_silently: log a failure to enqueue, instead of raising it.
        using: with ``MAILERS``, the alias of the mailer that delivers.
        **options: arguments for the real backend. They may be credentials, which are never
            stored, so this connection then sends its messages directly.
    """

    def __init__(
        self, fail_silently: bool = False, *, using: str | None = None, **options: Any
    ) -> None:
        # For a mailer, Django rejects unknown OPTIONS, but not the arguments of get_connection().
        super().__init__(**(options if "alias" in options else {}))
        self.fail_silently = fail_silently
        self._using = using
        # The arguments for the real backend. If there are any, this connection doesn't queue.
        self._options = {
            name: value
            for name, value in options.items()
            if value is not None and name != "alias" and not name.startswith("_")
        }

    def create_real_backend(self) -> Any:
        """Return a new instance of the backend that delivers."""
        return create_backend(self._using, **self._options)

    @sensitive_variables()
    def send_messages(self, email_messages: Iterable[EmailMessage]) -> int:
        """Return the number of messages that were enqueued or sent."""
        backend = self.create_real_backend()
        is_log_mail = _is_called_by_log_handler()
        direct: list[EmailMessage] = []
        queued: list[EmailMessage] = []
        for message in email_messages or ():
            if isinstance(message, StoredMessage):
                raise ImproperlyConfigured(
                    "The real email backend passed a message back to the queue. Make it deliver."
                )
            if message.recipients():
                if is_log_mail or self._options or _bypasses_queue(message):
                    direct.append(message)
                else:
                    queued.append(message)
        count = self._enqueue(queued, backend) if queued else 0
        if self.fail_silently or is_log_mail:
            backend.fail_silently = True
        if direct:
            count += int(backend.send_messages(direct) or 0)
        return count

    def _enqueue(self, messages: list[EmailMessage], backend: Any) -> int:
        """Enqueue a job for each message. Return their number, or 0 after a silenced error."""
        try:
            # Give ordinary mail a higher priority if it would otherwise wait behind bulk mail.
            outranks_bulk = may_need_priority() and self._query(_may_follow_bulk_mail)
            jobs = [
                self._prepare(message, backend, len(messages), outranks_bulk=outranks_bulk)
                for message in messages
            ]
            new_mail = NewMail(messages, jobs, self._using)
            self._query(lambda: new_mail.enqueue(self._insert))
        except (DatabaseError, EnqueueError):
            if not self.fail_silently:
                raise
            logger.exception("Could not enqueue %d email(s)", len(messages))
            return 0
        return len(jobs)

    def _insert(self, jobs: list[PreparedJob]) -> list[EnqueuedJob]:
        if self.fail_silently and get_settings().shards:
            # enqueue_many() may refuse mail for another shard than that of the open transaction,
            # and with fail_silently the caller wouldn't notice.
            return enqueue_on_callers_shards([job.row for job in jobs])
        if len(jobs) == 1 and not _may_need_savepoint():
            return [enqueue_one(jobs[0].row)]
        return enqueue_many(jobs)

    def _query(self, function: Callable[[], _T]) -> _T:
        """Call a function that uses the database, also from an event loop."""

        def call() -> _T:
            # A silenced error must leave the caller's transaction usable.
            with ExitStack() as savepoints:
                if self.fail_silently:
                    for alias in _databases_to_protect():
                        savepoints.enter_context(transaction.atomic(alias))
                return function()

        try:
            return call()
        except SynchronousOnlyOperation:
            # The caller is in an event loop, where Django forbids queries but its own email
            # backends work. There is no transaction to join there, so query from another thread.
            with ThreadPoolExecutor(1) as executor:
                future = executor.submit(copy_context().run, call)
                executor.submit(connections.close_all)
            return future.result()

    def _prepare(
        self, message: EmailMessage, backend: Any, count: int, *, outranks_bulk: bool
    ) -> PreparedJob:
        """Render a message and return its job. ``count`` is how many are sent with one call."""
        is_bulk, options = choose_options(
            message, is_one_of_many=count > _BULK_THRESHOLD, outranks_bulk=outranks_bulk
        )
        is_sendgrid = any(base.__name__ == "SendgridBackend" for base in type(backend).__mro__)
        needed = SENDGRID_ATTRIBUTES if is_sendgrid else ()
        stored_limit = get_settings().max_stored_payload_bytes
        check_limits(message, stored_limit)
        try:
            check_size(message, stored_limit)
            mime = _render(message, backend)
            senders = message.from_email, *(message.reply_to or ())
            request: JobRequest[...] = send_bulk_email if is_bulk else send_email
            return request.using(**options).prepare(
                recipients=[str(address) for address in message.recipients()],
                senders=[str(address) for address in senders if address],
                message_id=str(mime.get("Message-ID", "")),
                mailer=self._using,
                content=serialize(message, mime.as_bytes(), needed),
            )
        except PayloadTooLarge as error:
            raise PayloadTooLarge(
                f"The email takes at least {error.size} bytes in the queue, but "
                f"PGJOBS['MAX_STORED_PAYLOAD_BYTES'] allows {error.limit}. Raise that, or send a "
                "link instead of an attachment.",
                size=error.size,
                limit=error.limit,
            ) from None


def _may_need_savepoint() -> bool:
    """Return whether there may be a transaction, which ``enqueue_many`` protects from errors."""
    conf = get_settings()
    return bool(conf.shards) or not connections[conf.database].get_autocommit()


def _databases_to_protect() -> list[str]:
    """Return the databases on which to wrap a query in ``atomic()``, to contain its error."""
    conf = get_settings()
    # On shards, never open a transaction: the enqueue would refuse mail for any other shard.
    return list_transactions() if conf.shards else [conf.database]


def _may_follow_bulk_mail() -> bool:
    """Return whether bulk mail may be ahead of a new message."""
    conf = get_settings()
    # With shards, assume so. A message's shard isn't known yet, and asking all of them would fail
    # while any is down.
    return bool(conf.shards) or has_bulk_mail(conf.database)


def _render(message: Any, backend: Any) -> Any:
    """Render a message as the backend would, with its ValueError for a bad header or address."""
    if not isinstance(backend, smtp.EmailBackend):
        with suppress(TypeError, KeyError, AttributeError):
            return message.message()
        # Django couldn't render it, but an API backend also accepts lazy text, numeric headers and
        # a body of None. So render a copy in which those are plain strings.
        plain = copy(message)
        stored = StoredMessage(serialize(message, b""))
        plain.extra_headers = {name: str(value) for name, value in message.extra_headers.items()}
        plain.alternatives = stored.alternatives
        plain.attachments = stored.attachments
        plain.body = message.body or ""
        return plain.message()
    addresses = message.from_email, *message.recipients()
    if (prepare := getattr(backend, "prep_address", None)) is None:
        # Django 5.2.
        for address in addresses:
            mail.message.sanitize_address(address, message.encoding or settings.DEFAULT_CHARSET)
        return message.message()
    for address in addresses:
        prepare(address)
    # The policy decides the line endings inside encoded text. All other line endings are stored
    # as LF.
    mime = message.message(policy=email.policy.SMTP)
    mime.policy = mime.policy.clone(linesep="\n")
    return mime


def _bypasses_queue(message: EmailMessage) -> bool:
    """Return whether a message sets ``bypass_queue``, or comes from ``mail_admins()``."""
    admins = [admin[-1] if isinstance(admin, list | tuple) else admin for admin in settings.ADMINS]
    return getattr(message, "bypass_queue", False) or (
        message.recipients() == admins
        and message.from_email == settings.SERVER_EMAIL
        and str(message.subject).startswith(str(settings.EMAIL_SUBJECT_PREFIX))
    )


def _is_called_by_log_handler() -> bool:
    """Return whether a log handler is sending this email.

    Such mail isn't queued: each failed delivery would log an error, and so add another email.
    """
    frames = walk_stack(inspect.currentframe())
    return any(frame.f_code is logging.Handler.handle.__code__ for frame, _ in frames)
