"""The regular expressions with which ``search`` recognizes what was typed or pasted."""

from __future__ import annotations

import re
from typing import Final

#: A number that may be an id, such as ``17`` or ``#17``.
NUMBER: Final = r"#?[0-9]{1,19}"

#: A number with thousands separators, such as ``1,317``.
NUMBER_WITH_SEPARATORS: Final = r"#?[1-9][0-9]{0,2}(?:[,.'_ \xa0\u202f][0-9]{3})+"

#: Nothing but numbers, perhaps in brackets or after a word: ``job #17``, ``[17, 18]``.
ID_LIST: Final = re.compile(
    r"[\[(\"']?(?:(?:jobs?[ _]?(?:ids?)?|ids?|pk)\s?[:#]?\s?)?"
    r"(#?[0-9][#0-9,;.'_\s]*)[\])\"':]?",
    re.I,
)

#: A prefix and one value without the colon, such as ``queue email``.
PREFIX_WITHOUT_COLON: Final = re.compile(r"^(queue|tenant|batch|tag|status) (?=[^\s:=]\S*$)", re.I)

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
    r"(?:\bjob[ _]?id|\bjob|\bid|\bpk)[\"']?\s?[=:]?\s?[\"'#]?([0-9]{1,19})\b"
    r"|(?:#|Job: \S+ )([0-9]{1,19})\b",
    re.I,
)

#: An exception's class and its colon. The group leaves out the module.
EXCEPTION: Final = re.compile(r"(?<!\S)(?:\w+\.)*([A-Z][A-Z0-9_]*[a-z]\w*): ")

#: The English texts of problems and alerts, such as "3 shop.mail jobs are dead: KeyError." The
#: first group is the job name or the queue. The second, if any, is the error's class.
DEAD_JOBS_PROBLEM: Final = re.compile(r"\d\+? (\S+) jobs? (?:is|are) dead(?:: (\w+)(?:\.|$))?")
JOB_NAME_PROBLEM: Final = re.compile(r"\d\+? (\w+\.\S+) jobs? (?:is|are|has|have|keeps?) ")
QUEUE_PROBLEM: Final = re.compile(
    r"(?:Queue|(?:Jobs in|workers for) queue) '([^\s']+)' (?:is paused,|has no|have been|are )"
)

#: A date in one of the common formats, optionally with a time and a zone.
_TIME: Final = (
    r"(?:\d{4}-\d\d-\d\d|\d\d?\.\d\d?\.\d{4}|\d\d?/\d\d?/\d{4}"
    r"|[a-z]{3,9}\.? \d\d?, \d{4}|\d\d? [a-z]{3,9} \d{4}|today|yesterday)"
    r"(?:(?:T|,? )\d\d?:\d\d(?::\d\d(?:[.,]\d+)?)?(?: ?[ap]\.?m\b\.?)?"
    r"(?:Z| UTC| ?[+-]\d\d(?::?\d\d)?)?(?:\[[\w/+-]+\])?)?"
)

#: One term, such as ``queue:email`` or ``"order_id": 7``. It may start with a name:
#:
#: - ``name`` is that name, and ``quote`` the quotation mark around it, if any.
#: - ``sign`` is ":", "=" or "==", and ``space`` is the whitespace after it.
#:
#: The value follows, in exactly one of the ``VALUE_GROUPS``:
#:
#: - ``double`` or ``single``: a text in such quotes.
#: - ``wrapped``: the text in ``UUID('…')`` or ``Decimal('…')``.
#: - ``items``: the contents of a list in brackets.
#: - ``time``: a date, perhaps with a time.
#: - ``bare``: any other word.
TERM: Final = re.compile(
    rf"""[\s,;{{}}]*
    (?:(?P<quote>["']?)(?P<name>[^\W\d][\w.]*)(?P=quote)\s*(?P<sign>==?|:(?!//))(?P<space>\s*))?
    (?:"(?P<double>[^"]*)"|'(?P<single>[^']*)'(?!\w)
      |(?:UUID|Decimal)\(['"](?P<wrapped>[^'"]*)['"]\)
      |\[(?P<items>[^\[\]]+)\]
      |(?P<time>(?-x:{_TIME}))(?![^\s,;}}])
      |(?P<bare>\S*[^\s,;}}]))[,;}}]*""",
    re.X | re.I,
)
VALUE_GROUPS: Final = ("double", "single", "wrapped", "items", "time", "bare")
