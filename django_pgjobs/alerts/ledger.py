"""Decide when a problem deserves an alert, and when it is over. Nothing here does any I/O.

::

    seen ── lasts 3 intervals ──> alerted ── gone for 6 intervals ──> recovered
      └── gone: forgotten            ^                                    │
                                     └── back within 360 intervals: its next recovery waits 90
"""

from __future__ import annotations

import dataclasses
import json
import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from hashlib import sha256
from typing import Any, Final, Self
from uuid import uuid4

from ..observability.status.problems import Kind, Problem
from .alert import Alert

#: The times of the diagram, in intervals. The first one outlasts a restart during a deploy.
_BEGIN_AFTER: Final = 3
_END_AFTER: Final = 6
_RELAPSE_WITHIN: Final = 360
_END_RELAPSE_AFTER: Final = 90

#: A symptom may show before its cause does. For this many intervals, its alert covers both.
_CAUSE_WITHIN: Final = 12

#: Undelivered alerts are dropped when they are this old, and the oldest when there are more.
_DELIVER_WITHIN: Final = timedelta(days=1)
_MOST_UNDELIVERED: Final = 200

#: Jobs that were held up are late for a while after the cause is fixed, under any of these.
_BACKLOGS: Final = frozenset({Kind.LATE_QUEUE, Kind.BLOCKED, Kind.STALLED_BATCH})


@dataclass(slots=True, kw_only=True)
class Incident:
    """A problem that is being watched.

    Attributes:
        alert: what was sent, without its detail; None until then.
        symptoms: the keys of the problems that it has caused.
        sequels: the keys of the problems that continue it, and so get no alert of their own.
    """

    started_at: datetime
    seen_at: datetime
    is_relapse: bool = False
    alert: Alert | None = None
    symptoms: list[str] = field(default_factory=list)
    sequels: list[str] = field(default_factory=list)


@dataclass(slots=True, kw_only=True)
class Delivery:
    """An alert, and the channels that have not accepted it yet."""

    alert: Alert
    channels: list[str]


@dataclass(slots=True, kw_only=True)
class Ledger:
    """The state of one database's alerts. Keys are hashed, because they may quote arguments.

    Attributes:
        recovered: when each recent problem ended.
        deliveries: oldest first.
    """

    incidents: dict[str, Incident] = field(default_factory=dict)
    recovered: dict[str, datetime] = field(default_factory=dict)
    deliveries: list[Delivery] = field(default_factory=list)

    def note(
        self,
        problems: Sequence[Problem],
        ongoing: Collection[str],
        *,
        now: datetime,
        interval: timedelta,
        database: str,
        is_urgent: bool = False,
    ) -> list[Alert]:
        """Record the result of a check, and return the alerts and recoveries that are due.

        Args:
            problems: the causes that are not muted. Only these begin an alert.
            ongoing: the keys of everything that is still wrong. These don't end.
            is_urgent: whether to alert without waiting to see if the problems last.
        """
        causes: dict[str, Problem] = {}
        for problem in sorted(problems, key=lambda one: one.grace):
            causes.setdefault(_key_of(problem), problem)
        present = {*causes, *map(_hashed, ongoing)}
        for one in self.incidents.values():
            if one.alert and (sequels := present.intersection(one.sequels)):
                one.seen_at = now
                causes = {key: causes[key] for key in causes if key not in sequels}
        self.recovered = {
            key: at for key, at in self.recovered.items() if now - at < _RELAPSE_WITHIN * interval
        }
        self.incidents = {
            key: one for key, one in self.incidents.items() if one.alert or key in causes
        }
        for key, problem in causes.items():
            self._watch(key, problem, now, interval)
        for key in present & self.incidents.keys():
            self.incidents[key].seen_at = now
        alerts = self._end(now, interval)
        for key, problem in causes.items():
            incident = self.incidents[key]
            if not incident.alert and (is_urgent or self._is_due(key, problem, now, interval)):
                alerts.append(_alert_of(problem, incident, database))
                incident.alert = dataclasses.replace(alerts[-1], detail="")
        return alerts

    def resume(self, now: datetime, interval: timedelta) -> None:
        """Forget the problems without an alert from before an outage, which may have ended."""
        for key, one in list(self.incidents.items()):
            if not one.alert and now - one.seen_at > _BEGIN_AFTER * interval:
                del self.incidents[key]

    def _watch(self, key: str, problem: Problem, now: datetime, interval: timedelta) -> None:
        incident = self.incidents.setdefault(
            key, Incident(started_at=now, seen_at=now, is_relapse=key in self.recovered)
        )
        symptoms = [_key_of(one) for one in problem.consequences]
        for symptom in symptoms:
            told = self.incidents.get(symptom)
            is_recent = told is not None and now - told.started_at < _CAUSE_WITHIN * interval
            if is_recent and not incident.alert:
                incident = self.incidents[key] = self.incidents.pop(symptom)
        incident.symptoms = sorted({*incident.symptoms, *symptoms})
        # Once the problem is a symptom of another, only its own key is among the ongoing ones.
        own = [problem.key] if problem.alert_key else []
        incident.sequels = sorted(map(_hashed, [*problem.sequels, *own]))

    def _is_due(self, key: str, problem: Problem, now: datetime, interval: timedelta) -> bool:
        age = now - self.incidents[key].started_at
        if age < problem.grace:
            return False
        if problem.kind is Kind.UNRESPONSIVE_WORKER:
            # It has already missed two heartbeats, and is only reported until its leases expire.
            return True
        is_aftermath = any(
            one.seen_at < now and (key in one.symptoms or problem.kind in _BACKLOGS)
            for one in self.incidents.values()
        )
        return age >= (_BEGIN_AFTER + (_END_AFTER if is_aftermath else 0)) * interval

    def _end(self, now: datetime, interval: timedelta) -> list[Alert]:
        recoveries = []
        for key, one in list(self.incidents.items()):
            quiet = (_END_RELAPSE_AFTER if one.is_relapse else _END_AFTER) * interval
            if one.alert and now - one.seen_at >= quiet:
                recoveries.append(dataclasses.replace(one.alert, ended_at=one.seen_at))
                self.recovered[key] = now
                del self.incidents[key]
        return recoveries

    def add(self, alerts: Sequence[Alert], channels: Collection[str], *, now: datetime) -> None:
        """Queue alerts for delivery, and drop those that are delivered or too old."""
        self.deliveries += [Delivery(alert=alert, channels=list(channels)) for alert in alerts]
        self.deliveries = [
            one
            for one in self.deliveries
            if one.channels
            and now - (one.alert.ended_at or one.alert.started_at) < _DELIVER_WITHIN
        ][-_MOST_UNDELIVERED:]

    def to_json(self) -> str:
        """Return the state to store."""
        return json.dumps(dataclasses.asdict(self), default=datetime.isoformat)

    @classmethod
    def from_json(cls, text: str) -> Self:
        """Return a stored state."""
        state = json.loads(text)
        return cls(
            incidents={
                key: _build(Incident, one) for key, one in state.get("incidents", {}).items()
            },
            recovered={
                key: datetime.fromisoformat(at) for key, at in state.get("recovered", {}).items()
            },
            deliveries=[_build(Delivery, one) for one in state.get("deliveries", [])],
        )


def _build(record: Any, stored: dict[str, Any]) -> Any:
    """Build a dataclass from JSON, ignoring the fields that a newer release may have stored."""
    values = {
        one.name: stored[one.name] for one in dataclasses.fields(record) if one.name in stored
    }
    for name, value in values.items():
        if value and name == "alert":
            values[name] = _build(Alert, value)
        elif value and name.endswith("_at"):
            values[name] = datetime.fromisoformat(value)
    return record(**values)


def _hashed(key: str) -> str:
    return sha256(key.encode()).hexdigest()[:16]


def _key_of(problem: Problem) -> str:
    return _hashed(problem.alert_key or problem.key)


def _alert_of(problem: Problem, incident: Incident, database: str) -> Alert:
    text, detail, started_at = problem.text, problem.detail, incident.started_at
    if problem.kind is Kind.UNRESPONSIVE_WORKER and problem.age:
        # Only one check may see it. The bound leaves time for the delivery.
        started_at = incident.seen_at - min(problem.age, _DELIVER_WITHIN / 2)
    for value in sorted(filter(None, problem.private), key=len, reverse=True):
        if value.endswith("."):
            # A whole sentence is left out.
            detail = detail.replace(f". {value}", ".", 1)
        # Whole words only, or a key such as "e" would garble the sentence.
        pattern = rf"(?<!\w){re.escape(value)}(?!\w)"
        text, detail = re.sub(pattern, "…", text), re.sub(pattern, "…", detail)
    return Alert(
        id=uuid4().hex,
        kind=str(problem.kind),
        text=text,
        detail=detail,
        is_error=problem.is_error,
        database=database,
        started_at=started_at,
    )
