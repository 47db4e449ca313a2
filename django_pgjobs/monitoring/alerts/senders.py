"""Deliver alerts in background threads, so that a slow channel delays nothing else.

A *channel* is a way to deliver an alert: signal, email or webhook. The *ledger* is the stored
state of the alerts, which lists those that a channel has yet to deliver. An *interval* is the time
between two checks for problems.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from datetime import timedelta
from functools import partial
from threading import Thread
from time import monotonic
from typing import Final

from django.db import connections

from ...alerts import Alert
from ...shards import on_shard
from ...utils.script_prefix import apply_script_prefix
from .channels import Channel
from .ledger import Delivery

logger = logging.getLogger("django_pgjobs.alerts")

#: How many seconds a delivery may take. A client's own timeout limits only each read.
DEADLINE: Final = 30.0

#: The longest delay before a retry, in intervals.
_LONGEST_BACKOFF: Final = 30


def call_in_thread(function: Callable[[], None], database: str) -> Future[None]:
    """Call a function in a thread that can be abandoned: it doesn't keep the process alive."""
    future: Future[None] = Future()

    def run() -> None:
        try:
            apply_script_prefix()
            with on_shard(database):
                function()
        except BaseException as error:
            future.set_exception(error)
        else:
            future.set_result(None)
        # A receiver or an email backend may have used the ORM.
        connections.close_all()

    Thread(target=run, name="pgjobs-alert", daemon=True).start()
    return future


class Sender:
    """Delivers one channel's alerts in order, and retries a failure with backoff.

    Args:
        on_end: called in a delivery's thread when it has ended.

    Attributes:
        call: the delivery in flight.
        delivered_at: when an alert last reached someone, on the monotonic clock.
    """

    def __init__(
        self,
        name: str,
        channel: Channel,
        *,
        interval: timedelta,
        on_end: Callable[[], None],
        deadline: float = DEADLINE,
    ) -> None:
        self._name = name
        self._channel = channel
        self._interval = interval.total_seconds()
        self._on_end = on_end
        self._deadline = deadline
        # Remembered here too, because the ledger can't be stored while the database is down.
        self._delivered: deque[Alert] = deque(maxlen=1_000)
        self._failures = 0
        #: During a delivery, its deadline. After a failure, the end of the backoff.
        self._busy_until = 0.0
        self.call: Future[None] | None = None
        self.delivered_at: float | None = None

    def mark_delivered(self, deliveries: Iterable[Delivery]) -> None:
        """Remove this channel from the deliveries that it has made."""
        delivered = list(self._delivered)
        for delivery in deliveries:
            if self._name in delivery.channels and delivery.alert in delivered:
                delivery.channels.remove(self._name)

    def deliver(self, deliveries: Iterable[Delivery]) -> None:
        """Start the next delivery, unless one is in flight or has just failed."""
        if self.call is not None:
            if not self.call.done() and monotonic() < self._busy_until:
                return
            self._finish_delivery(self.call)
        delivered = list(self._delivered)
        waiting = (delivery.alert for delivery in deliveries if self._name in delivery.channels)
        alert = next((alert for alert in waiting if alert not in delivered), None)
        if alert is not None and monotonic() >= self._busy_until:
            self._busy_until = monotonic() + self._deadline
            self.call = call_in_thread(partial(self._send, alert), alert.database)
            self.call.add_done_callback(lambda call: self._on_end())

    def _send(self, alert: Alert) -> None:
        """Deliver an alert, and remember that it was delivered. This runs in its own thread."""
        if self._name == "signal":
            # A retry would repeat the signal for the receivers that have already had it.
            self._delivered.append(alert)
        if self._channel(alert):
            self.delivered_at = monotonic()
        # Record it even after the deadline, which makes the retry unnecessary.
        self._delivered.append(alert)

    def _finish_delivery(self, call: Future[None]) -> None:
        """Handle a delivery that has ended or missed its deadline. After a failure, back off."""
        self.call = None
        error = call.exception() if call.done() else TimeoutError("It took too long.")
        if error is None:
            self._failures = 0
            self._busy_until = 0.0
            return
        logger.error(
            "An alert was not delivered: channel=%s error=%s: %s",
            self._name,
            type(error).__name__,
            error,
        )
        self._busy_until = monotonic() + self._interval * min(2**self._failures, _LONGEST_BACKOFF)
        self._failures += 1
