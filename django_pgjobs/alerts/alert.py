"""The notification that receivers, email and the webhook get."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime


@dataclass(frozen=True, slots=True, kw_only=True)
class Alert:
    """The beginning or the end of a problem. It has no job arguments and no error messages.

    Attributes:
        id: identifies the incident. An alert and its recovery have the same one.
        kind: the kind of problem, which is never translated.
        text: what is wrong, in one sentence. A recovery repeats it.
        detail: the cause and the remedy. Empty in a recovery.
        is_error: False for a warning.
        database: the alias of the database, or shard, that has the problem.
        started_at: when the problem was first seen.
        ended_at: when it was last seen; None unless this is a recovery.
    """

    id: str
    kind: str
    text: str
    detail: str
    is_error: bool
    database: str
    started_at: datetime
    ended_at: datetime | None = None
