"""The job that hands a queued email to the project's real backend.

The job saves in its *cursor* (``context.save_cursor``) which recipients have the message, so that
a retry sends them no duplicate. A ``Session`` tracks one attempt's use of the connection, and
``session.reached`` lists those recipients. A send is *unanswered* if the provider got the message
but didn't confirm it.

The backend is Django's SMTP backend, or one that calls a provider's API, as in Anymail.
"""

from __future__ import annotations

import logging
import smtplib
from collections.abc import Collection
from datetime import timedelta
from email.utils import parseaddr
from functools import partial
from typing import Any, Final, NoReturn

import django
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.core.mail import get_connection
from django.core.mail.backends import smtp
from django.db import connections
from django.utils.module_loading import import_string
from django.views.decorators.debug import sensitive_variables

from .. import Backoff, Breaker, Cancel, JobContext, Retry, job
from ..conf import get_settings
from ..definitions.integrations import with_worker_stages
from ..handler.errors import set_fingerprint_stem
from ..handler.faults import blame
from ..models import ActiveJob, JobAttempt, JobWorker, Limit
from ..outcomes import ERRORS_AND_OUTCOMES
from ..schema.faults import Fault
from ..schema.mail_names import BULK_EMAIL_JOB, EMAIL_BREAKER, EMAIL_JOB, UNCONFIRMED_MAIL
from ..store.execute import JobId
from ..store.history import read_lifetimes
from ..store.mail import delete_mail_content
from .options import read_limits
from .replies import (
    FINGERPRINTS,
    disable_client_retries,
    is_permanent,
    is_throttled_or_refused,
    is_unanswered,
    read_statuses,
    scope_of_error,
    scope_of_statuses,
)
from .serialization import StoredMessage
from .smtp import Session

logger = logging.getLogger("django_pgjobs")

#: In seconds. By default, Django waits forever for a server that doesn't answer.
_SMTP_TIMEOUT: Final = 60

#: The job's cursor once the email is delivered. Until then, the cursor lists the recipients that
#: already have the message.
_DELIVERED: Final = "delivered"

#: The period is so short that only a streak of different messages can open the breaker. The
#: retries of a single message can't.
_BREAKER: Final = Breaker(
    EMAIL_BREAKER, by="mailer", minimum=5, failure_ratio=1, period="1 second"
)


class MessageRejected(Exception):
    """The mail server or the backend has permanently refused an email, so it isn't retried."""


class Unanswered(Retry):
    """The provider got an email without confirming it, so a retry may deliver a duplicate."""


def create_backend(mailer: str | None, **options: Any) -> Any:
    """Return the real backend: an alias in ``MAILERS``, or else ``PGJOBS["EMAIL_BACKEND"]``."""
    if django.VERSION >= (6, 1) and (mailers := getattr(settings, "MAILERS", None)):
        setting = "The 'using' option in MAILERS"
        # A job that was enqueued before the project had MAILERS names no mailer.
        mailer = mailer or mailers.get("default", {}).get("OPTIONS", {}).get("using", "default")
        if mailer not in mailers:
            raise ImproperlyConfigured(f"{setting} is {mailer!r}, but there is no such mailer.")
        path = mailers[mailer].get("BACKEND", f"{smtp.__name__}.EmailBackend")
        backend = import_string(path)(alias=mailer, **mailers[mailer].get("OPTIONS", {}) | options)
    else:
        setting = "PGJOBS['EMAIL_BACKEND']"
        backend = get_connection(get_settings().email_backend, **options)
    if hasattr(backend, "create_real_backend"):
        raise ImproperlyConfigured(f"{setting} must name a backend that delivers, not the queue.")
    if isinstance(backend, smtp.EmailBackend) and backend.timeout is None:
        backend.timeout = _SMTP_TIMEOUT
    return backend


_email_job: Final = partial(
    job,
    max_attempts=60,
    backoff=Backoff(base=timedelta(seconds=2), cap=timedelta(hours=1)),
    timeout=timedelta(minutes=15),
    discard_on=MessageRejected,
    breaker=_BREAKER,
    encrypt=True if get_settings().encryption_keys else None,
    redact=["content"],
    large_payload=True,
    # At the DEBUG level, an HTTP client logs what it sends.
    keep_logs="none",
)


@_email_job(name=EMAIL_JOB, limits=read_limits("limits"))
@with_worker_stages("django_pgjobs.mail.stages.MailStages")
@sensitive_variables()
def send_email(
    context: JobContext,
    *,
    recipients: list[str],
    senders: list[str],
    message_id: str,
    mailer: str | None,
    content: str | None = None,
) -> None:
    """Deliver a queued email, and delete its content. The addresses are for search and erasure."""
    cursor = context.cursor
    is_sent = cursor == _DELIVERED
    if not is_sent:
        if content is None:
            raise Cancel("This email was already delivered or skipped, and its content deleted.")
        is_bulk = context.name == BULK_EMAIL_JOB
        session = Session(create_backend(mailer), cursor or [], is_bulk=is_bulk)
        if session.is_shareable:
            _share_connection(context, session, len(recipients))
        try:
            is_sent = _deliver(context, content, session)
        except ERRORS_AND_OUTCOMES as error:
            # Throttling, a full mailbox, a refused sender or a domain that hangs is no outage.
            if (
                isinstance(error, MessageRejected)
                or is_throttled_or_refused(error)
                or session.is_server_up
            ):
                # Blame this one message, so that the circuit breaker doesn't count the error.
                blame(error, Fault.EVENT)
            raise
    delete_mail_content(connections[context.database], context.id, context.claims)
    if not is_sent:
        raise Cancel("The backend skipped this email on purpose.")


#: With its own name, bulk mail takes turns with other mail and jobs. Neither waits for the other.
send_bulk_email: Final = _email_job(
    name=BULK_EMAIL_JOB, limits=read_limits("limits", "bulk_limits")
)(send_email.definition.function)


def _share_connection(context: JobContext, session: Session, recipients: int) -> None:
    """Reuse an idle SMTP connection, without exceeding a concurrency limit across workers.

    ``recipients`` is how many the email has.
    """
    # Both kinds of mail use the same connections, so the limits of both count.
    limit_names = [limit.name for limit in read_limits("limits", "bulk_limits")]
    is_shared = _shares_concurrency(context, limit_names)
    has_other_bulk_mail = is_shared and has_bulk_mail(context.database, besides=context.id)
    session.reuse(recipients)
    if is_shared:
        # Another worker may get this job's permit next, and connect too. Close or wait as needed,
        # so that the server never has more connections than the limit allows.
        session.share_permit(has_bulk_mail=has_other_bulk_mail)


def has_bulk_mail(database: str, *, besides: int | None = None) -> bool:
    """Return whether any bulk mail is due or running, apart from the job ``besides``."""
    jobs = ActiveJob.objects.using(database).filter(
        job_name=BULK_EMAIL_JOB, status__in=["pending", "blocked", "running"]
    )
    if besides is not None:
        jobs = jobs.exclude(id=besides)
    return jobs.exists()


def _shares_concurrency(context: JobContext, limit_names: Collection[str]) -> bool:
    """Return whether a job holds a concurrency permit that another worker may get next."""
    # Read the limits from the table, because an operator may have set a concurrency (``seats``)
    # that the code doesn't declare.
    limits = Limit.objects.using(context.database).filter(name__in=limit_names)
    if all(limit.seats is None for limit in limits):
        return False
    return JobWorker.objects.using(context.database).exclude(worker_id=context.worker_id).exists()


def _deliver(context: JobContext, content: str, session: Session) -> bool:
    """Send the message, and save who has it. Raise if it has to be retried, or is rejected.

    Return True if the message was accepted, or False if the backend skipped it.
    """
    message = StoredMessage(content)
    backend = session.backend
    error: BaseException | None = None
    count = 0
    backend.fail_silently = False
    disable_client_retries(backend)
    reached_before = list(session.reached)
    try:
        # An error here says nothing about the message, so it is always retried.
        _open(session, message)
        try:
            count = backend.send_messages([message])
            # Raise if the backend sent nothing because it missed an attribute that wasn't queued.
            message.raise_if_skipped_for_dropped(count)
        except ERRORS_AND_OUTCOMES as caught:
            error = caught
    finally:
        # Save which recipients have the message. Even a timeout or a shutdown must not lose what
        # the provider has accepted.
        session.end()
        accepted, refused = read_statuses(message, backend)
        # The SMTP server's reply, an API's statuses, or the backend's count of sent messages.
        has_sign_of_success = bool(session.is_accepted or accepted or count != 0)
        is_sent = has_sign_of_success and not refused
        reached = session.reached + accepted
        if is_sent or reached != reached_before:
            context.save_cursor(_DELIVERED if is_sent else reached)
    if refused:
        text = f"The provider refused these recipients: {refused}"
        _reject(text, FINGERPRINTS[scope_of_statuses(refused.values())], error)
    if is_sent:
        if error:
            text = "An email was sent, but then its backend raised an error."
            logger.error(text, exc_info=error)
        return True
    # If a reused connection has failed, try again on a new one. A server may close a connection
    # while it is idle, or take no more messages on it.
    is_stale = isinstance(error, smtplib.SMTPServerDisconnected | smtplib.SMTPSenderRefused)
    if is_stale and session.is_reused and not session.is_unanswered:
        session.restart()
        return _deliver(context, content, session)
    if error:
        _fail(context, error, may_be_sent=session.is_unanswered or is_unanswered(message, error))
    _require_deliberate_skip(message, backend)
    return False


def _require_deliberate_skip(message: StoredMessage, backend: Any) -> None:
    """Raise MessageRejected unless a backend that sent nothing, without an error, meant to."""
    # A blacklist leaves no recipient, and Anymail returns 0 after AnymailCancelSend.
    if message.recipients() and "anymail." not in backend.send_messages.__module__:
        raise MessageRejected(f"{type(backend).__module__} sent nothing, and gave no reason.")


def _open(session: Session, message: StoredMessage) -> None:
    """Connect the backend, and make it skip the recipients that already have the message."""
    session.backend.open()
    if isinstance(client := getattr(session.backend, "connection", None), smtplib.SMTP):
        session.watch(client)
    # An API has no envelope, so recipients who already have the message are removed from its
    # address fields.
    elif reached := {address.lower() for address in session.reached}:
        for field in (message.to, message.cc, message.bcc):
            field[:] = [
                address for address in field if parseaddr(address)[1].lower() not in reached
            ]


def _fail(context: JobContext, error: BaseException, *, may_be_sent: bool) -> NoReturn:
    """Raise what a failed send calls for: a retry, or a rejection that ends the job.

    ``may_be_sent`` means that the send is unanswered, so a retry may deliver another copy.
    """
    text = f"{type(error).__name__}: {error}"
    if may_be_sent:
        text = f"The email may have arrived, but the provider didn't confirm it. {text}"
        # Send at most three copies. The last one is delayed, in case the provider has an outage.
        earlier_copies = _count_unanswered(context)
        if earlier_copies <= 1:
            delay = timedelta(minutes=30) if earlier_copies else None
            raise Unanswered(text, delay=delay) from error
        _reject(text, UNCONFIRMED_MAIL, error)
    if is_permanent(error):
        _reject(text, FINGERPRINTS[scope_of_error(error)], error)
    raise error


def _reject(text: str, fingerprint: str, cause: BaseException | None) -> NoReturn:
    """Raise MessageRejected, with a fingerprint that starts like this one.

    It says how much mail the rejection affects, from one unknown address to all mail.
    With one fingerprint, muting the errors of mistyped addresses would also hide an outage.
    """
    error = MessageRejected(text)
    set_fingerprint_stem(error, fingerprint)
    raise error from cause


def _count_unanswered(context: JobContext) -> int:
    """Return how many earlier attempts of this job ended with ``Unanswered``."""
    attempts = JobAttempt.objects.using(context.database).filter(job_id=context.id)
    # Limit the query to the history partitions that can have this job's attempts.
    if since := read_lifetimes(connections[context.database], [JobId(context.id)])["since"]:
        attempts = attempts.filter(finished_at__gte=since)
    return attempts.filter(error_class__endswith=".Unanswered").count()
