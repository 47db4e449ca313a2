"""Remember the mail that a job's failed attempts have queued, so that a retry doesn't repeat it.

An attempt collects the *digest* and the id of each mail that it commits: see mail/repeats.py. If
it fails, the statement that records the failure stores them in the job's meta, for the next claim
only. So the job starts over after any attempt that stores none, such as one that has crashed.

Whenever in doubt, we forget: a repeated mail does less harm than a lost one.
"""

from __future__ import annotations

import json
import threading
import time
from collections import defaultdict, deque
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import timedelta
from itertools import starmap, zip_longest
from typing import TYPE_CHECKING, Final

from ..schema.job_meta import QUEUED_MAIL, read_meta_entry
from .timeouts import uninterruptible

if TYPE_CHECKING:
    from .context import JobContext

#: After a longer pause, an equal mail is a new notice, as in daily payment reminders.
LONGEST_PAUSE: Final = timedelta(hours=6)

#: What is stored has only letters, because an erasure by a number would find some by chance.
WITHOUT_DIGITS: Final = str.maketrans("0123456789", "ghijklmnop")
_WITH_DIGITS: Final = {letter: digit for digit, letter in WITHOUT_DIGITS.items()}

_lock: Final = threading.Lock()


@dataclass(eq=False, slots=True)
class MailCopy:
    """A committed mail. ``job_id`` is 0 if it wasn't stored, and no digest means forgotten."""

    digest: str
    job_id: int


class QueuedMail:
    """The mail of an attempt, and of the failed attempts before it. Thread-safe.

    Attributes:
        copies: One for each committed mail. Equal mails have one each.
        lacks_ids: Some were stored without ids. Their digests are of the messages as given.
    """

    def __init__(self, earlier: Iterable[MailCopy] = ()) -> None:
        self.copies = list(earlier)
        self.lacks_ids = any(not copy.job_id for copy in self.copies)
        self._unmatched = defaultdict[str, deque[MailCopy]](deque)
        for copy in self.copies:
            self._unmatched[copy.digest].append(copy)

    def match(self, digest: str) -> MailCopy | None:
        """Return an equal mail of an earlier attempt. Each is returned only once."""
        try:
            return self._unmatched[digest].popleft() if digest in self._unmatched else None
        except IndexError:
            return None


@uninterruptible
def queued_mail(context: JobContext) -> QueuedMail:
    """Return the attempt's record, created on first use."""
    with _lock:
        if context._queued_mail is None:  # noqa: SLF001
            context._queued_mail = QueuedMail(_read_earlier_mail(context))  # noqa: SLF001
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
    copies = _read_earlier_mail(context) if record is None else record.copies
    if not (copies := [copy for copy in copies if copy.digest]):
        return None
    entry = {
        "claim": context.claims,
        "at": int(time.time()),
        "digests": " ".join(copy.digest for copy in copies),
        "jobs": " ".join(str(copy.job_id) for copy in copies).translate(WITHOUT_DIGITS),
    }
    return json.dumps(entry)


def _read_earlier_mail(context: JobContext) -> list[MailCopy]:
    """Return the mail that the previous claim has stored, unless that was too long ago."""
    entry = read_meta_entry(context._meta, QUEUED_MAIL)
    if entry is None or entry["claim"] != context.claims - 1:
        return []
    if time.time() - entry["at"] >= LONGEST_PAUSE.total_seconds():
        return []
    job_ids = map(int, entry.get("jobs", "").translate(_WITH_DIGITS).split())
    return list(starmap(MailCopy, zip_longest(entry["digests"].split(), job_ids, fillvalue=0)))
