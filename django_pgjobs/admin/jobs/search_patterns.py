"""The regular expressions with which ``search`` recognizes what was typed or pasted."""

from __future__ import annotations

import re
from typing import Final

#: A number that may be an id, such as ``17`` or ``#17``.
NUMBER: Final = r"#?[0-9]{1,19}"

#: Nothing but numbers, perhaps after a word: ``job #17``, ``17, 18``.
ID_LIST: Final = re.compile(r"(?:(?:job|id)[ :] ?)?[#0-9][#0-9,;.\s]*", re.I)

#: The URL of a job, a batch or their lists in the admin.
ADMIN_URL: Final = re.compile(r"/django_pgjobs/(activejob|completedjob|jobbatch)/([0-9]{1,19})?")

#: The job's id in a line of a worker's log.
WORKER_LOG_LINE: Final = re.compile(
    r"\bid=([0-9]{1,19}) (?:name=\S+ (?:attempt|for_s|stuck)=|fence_token=)"
)

#: The task's id in a line of Celery's log, such as ``shop.tasks.mail[UUID]``.
CELERY_LOG_LINE: Final = re.compile(r"\b[\w.]+\[([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})\]")

#: An id within other text, such as ``job_id=17`` or ``#17``. One of the two groups has the id.
MENTIONED_ID: Final = re.compile(
    r"(?:\bjob[ _]?id|\bjob|\bid)[\"']?\s?[=:]?\s?[\"'#]?([0-9]{1,19})\b"
    r"|(?:#|Job: \S+ )([0-9]{1,19})\b",
    re.I,
)

#: An exception's class and its colon. The group leaves out the module.
EXCEPTION: Final = re.compile(r"(?<!\S)(?:\w+\.)*([A-Z][A-Z0-9_]*[a-z]\w*): ")

#: A date in one of the common formats, optionally with a time and a zone.
_TIME: Final = (
    r"(?:\d{4}-\d\d-\d\d|\d\d?\.\d\d?\.\d{4}|\d\d?/\d\d?/\d{4}"
    r"|[a-z]{3,9}\.? \d\d?, \d{4}|\d\d? [a-z]{3,9} \d{4}|today|yesterday)"
    r"(?:(?:T|,? )\d\d?:\d\d(?::\d\d(?:[.,]\d+)?)?(?: ?[ap]\.?m\b\.?)?"
    r"(?:Z| UTC| ?[+-]\d\d(?::?\d\d)?)?(?:\[[\w/+-]+\])?)?"
)

#: One term, such as ``queue:email`` or ``order_id=7``. It may start with a ``name``, a ``sign``
#: (":" or "=") and ``space``. The value follows, in exactly one of the ``VALUE_GROUPS``:
#:
#: - ``double`` or ``single``: a text in such quotes.
#: - ``time``: a date, perhaps with a time.
#: - ``bare``: any other word.
TERM: Final = re.compile(
    rf"""[\s,;]*
    (?:(?P<name>[^\W\d][\w.]*)\s*(?P<sign>=|:(?!//))(?P<space>\s*))?
    (?:"(?P<double>[^"]*)"|'(?P<single>[^']*)'(?!\w)
      |(?P<time>(?-x:{_TIME}))(?![^\s,;])
      |(?P<bare>\S*[^\s,;]))[,;]*""",
    re.X | re.I,
)
VALUE_GROUPS: Final = ("double", "single", "time", "bare")
