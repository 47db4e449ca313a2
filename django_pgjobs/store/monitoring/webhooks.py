"""Customers' webhooks that have failed since the last one was delivered."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from datetime import datetime, timedelta

from ...states import EVENT_JOBS
from ..execute import Executor, fetch_rows


@dataclass(frozen=True, slots=True)
class RefusedWebhooks:
    """The failed webhooks to customers that were published after the last delivery.

    Attributes:
        hosts: how many hosts they are for.
        age: the time since the first was published; None if there are none.
        fingerprint: their most common error; None if there are none.
    """

    hosts: int
    age: timedelta | None
    fingerprint: str | None


def read_refused_webhooks(
    connection: Executor,
    fingerprints: Collection[str],
    *,
    since: datetime,
    min_age: timedelta,
    most: int,
) -> RefusedWebhooks:
    """Count those with one of these errors that are at least ``min_age`` old."""
    params = {
        "name": EVENT_JOBS[0],
        "fingerprints": list(fingerprints),
        "since": since,
        "min_age": min_age,
        "most": most,
    }
    (refused,) = fetch_rows(connection, "observe/read_refused_webhooks", params, RefusedWebhooks)
    return refused
