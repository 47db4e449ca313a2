"""The stored state of a database's alerts: its incidents, and the alerts that await delivery.

It is stored as JSON. During a deploy, processes of different releases read each other's ledgers.
So no key can be renamed, a key may be missing, and there may be keys that this release doesn't
know. An *interval* is the time between two checks for problems.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Sequence
from dataclasses import asdict, dataclass, field, fields
from datetime import datetime, timedelta
from typing import Any, Final, Self

from ...alerts import Alert
from .incidents import Growth, Incident, IncidentTracker

#: An undelivered alert is dropped at this age. Beyond this many, the oldest are dropped.
_DELIVER_WITHIN: Final = timedelta(days=1)
_MAX_DELIVERIES: Final = 200

#: After this many intervals without any delivery, the watcher stops pinging the external monitor.
_MAX_UNDELIVERED_FOR: Final = 30

#: The fields that hold another dataclass.
_NESTED: Final = {"alert": Alert, "growth": Growth}


@dataclass(slots=True, kw_only=True)
class Delivery:
    """An alert, and the channels that have not accepted it yet."""

    alert: Alert
    channels: list[str]
    queued_at: datetime | None = None


@dataclass(slots=True, kw_only=True)
class Ledger:
    """The alerts that ``tracker`` has decided to send, and how their delivery is going.

    Attributes:
        deliveries: oldest first.
        outage_id: the id for an alert about a database outage, stored in advance; see outages.py.
        checked_at: when the process that sends the alerts last checked for problems.
        unheard_at: since when no channel has delivered an alert, although one is waiting.
        unheard_channels: the channels that were configured at that time.
    """

    tracker: IncidentTracker = field(default_factory=IncidentTracker)
    deliveries: list[Delivery] = field(default_factory=list)
    outage_id: str | None = None
    checked_at: datetime | None = None
    unheard_at: datetime | None = None
    unheard_channels: list[str] = field(default_factory=list)

    @property
    def is_open(self) -> bool:
        """Whether anything is being watched, or is undelivered."""
        is_undelivered = any(delivery.channels for delivery in self.deliveries)
        return bool(self.tracker.incidents) or is_undelivered

    def add(self, alerts: Sequence[Alert], channels: Collection[str], *, now: datetime) -> None:
        """Queue alerts for delivery, and drop those that are delivered or too old."""
        self.deliveries += [
            Delivery(alert=alert, channels=list(channels), queued_at=now) for alert in alerts
        ]
        kept = []
        for delivery in self.deliveries:
            queued_at = delivery.queued_at or delivery.alert.ended_at or delivery.alert.started_at
            if delivery.channels and now - queued_at < _DELIVER_WITHIN:
                kept.append(delivery)
        self.deliveries = kept[-_MAX_DELIVERIES:]

    def update_delivery_timer(
        self, alerts: Sequence[Alert], channels: Collection[str], *, now: datetime
    ) -> None:
        """Start timing how long alerts stay undelivered, or stop if no delivery can follow.

        The timer is ``unheard_at``. ``channels`` are those that could deliver the new ``alerts``.
        """
        if self.unheard_at is not None:
            # Keep waiting while a recovery is recent, so that a short problem is noticed too.
            has_alerts = any(incident.alert for incident in self.tracker.incidents.values())
            is_over = not self.tracker.recovered and not has_alerts
            is_given_up = not self.deliveries and now - self.unheard_at >= _DELIVER_WITHIN
            # New channels don't get old alerts, so they couldn't end the wait.
            if is_over or is_given_up or sorted(channels) != self.unheard_channels:
                self.unheard_at = None
        # Start waiting for a delivery at the first alert that isn't a recovery notice.
        if self.unheard_at is None and channels and any(not alert.ended_at for alert in alerts):
            self.unheard_at = now
            self.unheard_channels = sorted(channels)

    def note_delivery(self, at: datetime) -> None:
        """Record that a channel delivered an alert at that time."""
        if self.unheard_at is not None and at >= self.unheard_at:
            self.unheard_at = None

    def is_delivery_overdue(self, now: datetime, interval: timedelta) -> bool:
        """Return whether no channel has been able to deliver an alert for too long."""
        return (
            self.unheard_at is not None
            and now - self.unheard_at >= _MAX_UNDELIVERED_FOR * interval
        )

    def to_json(self) -> str:
        """Return the state to store, which has the tracker's fields beside the ledger's."""
        state = asdict(self)
        tracker = state.pop("tracker")
        return json.dumps(tracker | state, default=datetime.isoformat)

    @classmethod
    def from_json(cls, text: str) -> Self:
        """Return a stored state."""
        state = json.loads(text)
        tracker = IncidentTracker()
        for key, incident in state.get("incidents", {}).items():
            tracker.incidents[key] = _read_record(Incident, incident)
        for key, at in state.get("recovered", {}).items():
            tracker.recovered[key] = datetime.fromisoformat(at)
        deliveries = [_read_record(Delivery, delivery) for delivery in state.get("deliveries", [])]
        ledger: Self = _read_record(cls, state | {"tracker": tracker, "deliveries": deliveries})
        return ledger


def _read_record(record_class: Any, stored: dict[str, Any]) -> Any:
    """Build a dataclass from a JSON object. Fields whose names end in ``_at`` are times."""
    names = [record_field.name for record_field in fields(record_class)]
    values = {name: stored[name] for name in names if name in stored}
    for name, value in values.items():
        if value and name in _NESTED:
            values[name] = _read_record(_NESTED[name], value)
        elif name.endswith("_at"):
            values[name] = datetime.fromisoformat(value) if value else None
    return record_class(**values)
