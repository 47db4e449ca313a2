"""Remember the mail that a job's failed attempts have queued, so that a retry doesn't repeat it.

An attempt collects a *digest* of each mail that it commits: see mail/repeats.py. If it fails, the
statement that records the failure stores the digests in the job's meta, for the next claim only.
So the job starts over after any attempt that stores none, such as one that has crashed.

Whenever in doubt, we forget: a repeated mail does less harm than a lost one.
"""

from __future__ import annotations

import json
import threading
import time
from collections import Counter
from collections.abc import Iterable
from datetime import timedelta
from itertools import count
from typing import TYPE_CHECKING, Final

from ..schema.job_meta import QUEUED_MAIL, read_meta_entry
from .timeouts import uninterruptible

if TYPE_CHECKING:
    from .context import JobContext

#: After a longer pause, an equal mail is a new notice, as in daily payment reminders.
LONGEST_PAUSE: Final = timedelta(hours=6)

_lock: Final = threading.Lock()


class QueuedMail:
    """The mail of an attempt, and of the failed attempts before it. Thread-safe.

    Attributes:
        digests: One for each committed mail. Equal mails have one each.
    """

    def __init__(self, earlier: Iterable[str] = ()) -> None:
        self.digests = list(earlier)
        self._earlier_copies = Counter(self.digests)
        self._sends = {digest: count(1) for digest in self._earlier_copies}

    def count_as_repeat(self, digest: str) -> bool:
        """Count a send, and return whether earlier attempts have queued that many equal mails."""
        return digest in self._sends and next(self._sends[digest]) <= self._earlier_copies[digest]


@uninterruptible
def queued_mail(context: JobContext) -> QueuedMail:
    """Return the attempt's record, created on first use."""
    with _lock:
        if context._queued_mail is None:  # noqa: SLF001
            context._queued_mail = QueuedMail(_read_earlier_digests(context))  # noqa: SLF001
        return context._queued_mail  # noqa: SLF001


@uninterruptible
def forget_mail(context: JobContext) -> None:
    """Start over. Mail that is yet to be committed is forgotten too: it joins the old record."""
    with _lock:
        context._queued_mail = QueuedMail()  # noqa: SLF001


def mail_to_store(context: JobContext) -> str | None:
    """Return the entry for the job's meta as JSON, or None if there is no mail to remember."""
    # This takes no lock, because it also runs for a handler that is stuck.
    record = context._queued_mail  # noqa: SLF001
    digests = _read_earlier_digests(context) if record is None else record.digests
    if not digests:
        return None
    entry = {"claim": context.claims, "at": int(time.time()), "digests": " ".join(digests)}
    return json.dumps(entry)


def _read_earlier_digests(context: JobContext) -> list[str]:
    """Return the digests that the previous claim has stored, unless that was too long ago."""
    entry = read_meta_entry(context._meta, QUEUED_MAIL)
    if entry is None or entry["claim"] != context.claims - 1:
        return []
    is_recent = time.time() - entry["at"] < LONGEST_PAUSE.total_seconds()
    return str(entry["digests"]).split() if is_recent else []
