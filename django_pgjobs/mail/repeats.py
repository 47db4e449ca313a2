"""Keep a job's retry from queueing the mail again that its failed attempts have committed.

Two mails of a job are equal if they have the same attributes and options, and come from the same
step. handler/queued_mail.py remembers their digests between attempts.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Sequence
from functools import partial
from typing import Final

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.core.mail import EmailMessage
from django.db import connections
from django.utils.crypto import salted_hmac
from django.views.decorators.debug import sensitive_variables

from .. import JobContext, PreparedJob
from ..conf import get_settings, get_shards
from ..handler.chunks import ChunkedJob
from ..handler.context import running_job
from ..handler.queued_mail import queued_mail
from ..handler.steps.journal import calling_step
from ..producer.transactions import has_transaction
from .options import choose_options
from .serialization import describe_attributes, has_custom_rendering

logger = logging.getLogger("django_pgjobs")

_DIGEST_LENGTH: Final = 16

#: A digest has only letters, because an erasure by a number would find some digests by chance.
_WITHOUT_DIGITS: Final = str.maketrans("0123456789", "ghijklmnop")


class NewMail:
    """The mail of one call, without what an earlier attempt of the running job has queued.

    Args:
        jobs: The job of each message.
        mailer: The alias of the mailer that delivers.

    Attributes:
        jobs: The jobs to enqueue.
    """

    def __init__(
        self, messages: Sequence[EmailMessage], jobs: list[PreparedJob], mailer: str | None
    ) -> None:
        self.jobs = jobs
        self._digests: list[str] = []
        context = running_job()
        # A chunk's handler works for several jobs, and their retries may form other chunks.
        if context is None or isinstance(context, ChunkedJob):
            return
        self._record = queued_mail(context)
        self.jobs = []
        for message, job in zip(messages, jobs, strict=True):
            digest = _digest(context, message, job, mailer)
            if digest is None:
                self.jobs.append(job)
            elif not self._record.count_as_repeat(digest):
                self.jobs.append(job)
                self._digests.append(digest)
        if skipped := len(jobs) - len(self.jobs):
            text = "Skipped %d email(s) that an earlier attempt has queued: id=%s name=%s"
            logger.info(text, skipped, context.id, context.name)

    def remember_on_commit(self) -> None:
        """Remember the mail once it is committed. Call this in the thread that has inserted it."""
        if not self._digests:
            return
        # The mail may be on any shard, so wait for all of the caller's transactions.
        uncommitted = set(filter(has_transaction, get_shards()))

        def note_commit(alias: str) -> None:
            uncommitted.remove(alias)
            if not uncommitted:
                self._record.digests.extend(self._digests)

        if not uncommitted:
            self._record.digests.extend(self._digests)
        # Without atomic(), Django doesn't report the commit, so a retry repeats the mail.
        elif all(connections[alias].in_atomic_block for alias in uncommitted):
            for alias in uncommitted:
                connections[alias].on_commit(partial(note_commit, alias))


@sensitive_variables()
def _digest(
    context: JobContext, message: EmailMessage, job: PreparedJob, mailer: str | None
) -> str | None:
    """Return what identifies a mail within a job, or None if nothing does."""
    # A class with its own message() may render what its attributes don't show.
    if has_custom_rendering(message) or (secret := _find_secret()) is None:
        return None
    _is_bulk, options = choose_options(message, is_one_of_many=False)
    origin = context.uid, calling_step(), job.row.tenant_id, mailer
    text = json.dumps([origin, options, describe_attributes(message)], default=str)
    # Anyone could find a six-digit code from a plain hash. A new secret only causes a repeat.
    signature = salted_hmac("django_pgjobs.mail.repeats", text, secret, algorithm="sha256")
    return signature.hexdigest()[:_DIGEST_LENGTH].translate(_WITHOUT_DIGITS)


def _find_secret() -> str | bytes | None:
    """Return the key that encrypts mail, or else ``SECRET_KEY``, which a worker may lack."""
    if keys := get_settings().encryption_keys:
        return keys[0]
    try:
        return settings.SECRET_KEY
    except ImproperlyConfigured:
        return None
