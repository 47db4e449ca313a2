"""Keep a job's retry from queueing the mail again that its failed attempts have committed.

Two mails of a job are equal if they have the same attributes and options, and come from the same
step. handler/queued_mail.py remembers their digests between attempts.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from copy import copy as copy_object
from email.message import Message
from functools import partial
from typing import Any, Final

from django.conf import settings
from django.core.mail import EmailMessage
from django.db import Error, connections
from django.utils.crypto import salted_hmac
from django.views.decorators.debug import sensitive_variables

from .. import EnqueuedJob, JobContext, PreparedJob
from ..conf import get_connection, get_settings, get_shards
from ..exceptions import ShardUnavailable
from ..handler.chunks import ChunkedJob
from ..handler.context import running_job
from ..handler.queued_mail import WITHOUT_DIGITS, MailCopy, queued_mail
from ..handler.steps.enclosing import calling_step
from ..producer.transactions import has_transaction
from ..shards import ask_for_many
from ..store.mail import read_queued_mail
from .options import choose_options
from .serialization import describe_attributes, has_custom_rendering

logger = logging.getLogger("django_pgjobs")

_DIGEST_LENGTH: Final = 16


class NewMail:
    """The mail of one call, and which of it an earlier attempt of the running job has queued.

    Args:
        jobs: The job of each message.
        mailer: The alias of the mailer that delivers.
    """

    def __init__(
        self, messages: Sequence[EmailMessage], jobs: list[PreparedJob], mailer: str | None
    ) -> None:
        self._jobs = jobs
        self._digests: list[str | None] = [None] * len(jobs)
        self._first_copies: list[MailCopy | None] = [None] * len(jobs)
        context = running_job()
        # A chunk's handler works for several jobs, and their retries may form other chunks.
        if context is None or isinstance(context, ChunkedJob):
            return
        self._context = context
        self._record = queued_mail(context)
        for position, (message, job) in enumerate(zip(messages, jobs, strict=True)):
            # A class with its own message() may render what its attributes don't show.
            if has_custom_rendering(message):
                continue
            digest = _digest(context, _without_accidents(message), job, mailer)
            first_copy = self._record.match(digest)
            if first_copy is None and self._record.lacks_ids:
                first_copy = self._record.match(_digest(context, message, job, mailer))
            self._digests[position] = digest
            self._first_copies[position] = first_copy

    def enqueue(self, insert: Callable[[list[PreparedJob]], list[EnqueuedJob]]) -> None:
        """Call ``insert`` with the mail that has no first copy, or one that was withdrawn."""
        is_withdrawn = _read_mail([copy for copy in self._first_copies if copy and copy.job_id])
        positions = []
        for position, first_copy in enumerate(self._first_copies):
            # A copy that is missing was committed, and has since left the history.
            if first_copy and is_withdrawn.get(first_copy.job_id):
                first_copy.digest = ""
            if not (first_copy and first_copy.digest):
                positions.append(position)
        if skipped := len(self._jobs) - len(positions):
            text = "Skipped %d email(s) that an earlier attempt has queued: id=%s name=%s"
            logger.info(text, skipped, self._context.id, self._context.name)
        handles = insert([self._jobs[position] for position in positions]) if positions else []
        copies = [
            MailCopy(digest, handle.id)
            for position, handle in zip(positions, handles, strict=True)
            if (digest := self._digests[position])
        ]
        if copies:
            self._remember_on_commit(copies)

    def _remember_on_commit(self, copies: list[MailCopy]) -> None:
        # The mail may be on any shard, so wait for all of the caller's transactions.
        uncommitted = set(filter(has_transaction, get_shards()))

        def note_commit(alias: str) -> None:
            uncommitted.remove(alias)
            if not uncommitted:
                # Django also calls this after a rollback that it didn't notice, such as that of a
                # manual savepoint. So ask the database, and forget the mail if that fails.
                with suppress(Error, ShardUnavailable):
                    existing = _read_mail(copies)
                    self._record.copies.extend(copy for copy in copies if copy.job_id in existing)

        if not uncommitted:
            self._record.copies.extend(copies)
        # Without atomic(), Django doesn't report the commit, so a retry repeats the mail.
        elif all(connections[alias].in_atomic_block for alias in uncommitted):
            for alias in uncommitted:
                connections[alias].on_commit(partial(note_commit, alias))


def _read_mail(copies: list[MailCopy]) -> dict[int, bool]:
    """Return whether each mail was withdrawn, by the ids of those that exist."""
    if not copies:
        return {}
    job_ids = [copy.job_id for copy in copies]
    return ask_for_many(job_ids, lambda ids: read_queued_mail(get_connection(), ids))


@sensitive_variables()
def _digest(
    context: JobContext, message: EmailMessage, job: PreparedJob, mailer: str | None
) -> str:
    """Return what identifies a mail within a job."""
    secret = next(iter(get_settings().encryption_keys), None) or settings.SECRET_KEY
    _is_bulk, options = choose_options(message, is_one_of_many=False)
    origin = context.uid, calling_step(), job.row.tenant_id, mailer
    text = json.dumps([origin, options, describe_attributes(message)], default=str)
    # Anyone could find a six-digit code from a plain hash. A new secret only causes a repeat.
    signature = salted_hmac("django_pgjobs.mail.repeats", text, secret, algorithm="sha256")
    return signature.hexdigest()[:_DIGEST_LENGTH].translate(WITHOUT_DIGITS)


@sensitive_variables()
def _without_accidents(message: EmailMessage) -> Any:
    """Return a copy without the order of recipients, and without generated ids and boundaries."""
    neutral: Any = copy_object(message)
    for name in ("to", "cc", "bcc"):
        setattr(neutral, name, sorted(map(str, getattr(message, name))))
    parts = [
        part
        for attached in message.attachments
        if isinstance(attached, Message)
        for part in attached.walk()
        if not part.is_multipart()
    ]
    if not parts:
        return neutral
    content_ids = [str(part["Content-ID"] or "").strip("<> \n") for part in parts]

    def number_ids(text: Any, prefix: str) -> Any:
        for number, content_id in enumerate(content_ids):
            if content_id and isinstance(text, str):
                text = text.replace(f"{prefix}{content_id}", f"{prefix}<{number}>")
        return text

    neutral.body = number_ids(message.body, "cid:")
    alternatives = getattr(message, "alternatives", ())
    neutral.alternatives = [(number_ids(text, "cid:"), kind) for text, kind in alternatives]
    neutral.attachments = [file for file in message.attachments if not isinstance(file, Message)]
    for part in parts:
        # Anymail repeats a part's id as the name of its file.
        headers = [(name, number_ids(str(value), "")) for name, value in part.items()]
        neutral.attachments.append((headers, part.get_payload(decode=True)))
    return neutral
