"""Decide when a problem deserves an alert, and when it is over. Nothing here does any I/O.

The watcher passes the problems of each health check to ``IncidentTracker.note``, which returns the
alerts to send. The dataclasses here are stored in the ledger, so their fields can't be renamed.

An *interval* is the time between two checks. An *incident* is the record of one problem, from the
check that first sees it until its recovery. A problem's *key* is the string that identifies it,
and its *size* is how many jobs it counts. A *symptom* is a problem that another one causes, and is
among that one's ``consequences``. A *lost* job is dead, has expired, or was cancelled because its
parent failed. That has nothing to do with a lost attempt.

- A problem gets an alert once it has lasted 3 intervals. If it ends sooner, it is forgotten.
- It has *recovered* once it has been gone for 6 intervals, and a recovery notice is sent.
- If it is back within 360 intervals, that is a *relapse*, which must be gone for 90 to recover.
- It *escalates*, which sends another alert, 3 intervals after it has worsened. It worsens if it
  grows tenfold, or loses a job after a *quiet spell* of 360 intervals without growth or losses.
  A queue that was late only because of tenant caps also worsens if it is late for another reason.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from hashlib import sha256
from typing import Final
from uuid import uuid4

from ...alerts import Alert
from ...utils.translation import gettext as _
from ..database.findings import format_number
from ..errors import escalation_threshold
from ..status.problems import Kind, Problem, Subject

#: The times listed above, in intervals. The first is longer than a deploy or a switchover.
BEGIN_AFTER: Final = 3
_RECOVER_AFTER: Final = 6
_RELAPSE_WITHIN: Final = 360
_RECOVER_RELAPSE_AFTER: Final = 90
_QUIET_SPELL: Final = 360

#: If a cause appears within this many intervals of its symptom, the two share one alert.
_CAUSE_WITHIN: Final = 12

#: The kinds of problem that last for a while after their cause is fixed, as a backlog drains.
_BACKLOGS: Final = frozenset({Kind.LATE_QUEUE, Kind.BLOCKED, Kind.STALLED_BATCH})

#: These count the jobs that were lost in the last day, so they stay open while nothing happens.
_LOSSES: Final = frozenset({Kind.DEAD_JOBS, Kind.EXPIRED_JOBS, Kind.CANCELLED_DEPENDENTS})


@dataclass(slots=True, kw_only=True)
class Incident:
    """A problem that is being watched.

    Attributes:
        alert: the first alert without its detail, and with the text of the peak; None until sent.
        peak: the largest size that the problem has had since its first alert.
        growth: its size since the first alert, which decides when it escalates. None before that
            alert, or if an older release has stored the incident.
        symptoms: the keys of the problems that it has caused.
        sequels: the keys of the problems that it may turn into, which get no alert of their own.
            For example, an unresponsive worker may turn into a queue without workers.
    """

    started_at: datetime
    seen_at: datetime
    is_relapse: bool = False
    alert: Alert | None = None
    peak: int = 0
    growth: Growth | None = None
    symptoms: list[str] = field(default_factory=list)
    sequels: list[str] = field(default_factory=list)


@dataclass(slots=True, kw_only=True)
class IncidentTracker:
    """The incidents of one database, by ``_incident_key``, and when each recent one recovered."""

    incidents: dict[str, Incident] = field(default_factory=dict)
    recovered: dict[str, datetime] = field(default_factory=dict)

    def note(
        self,
        problems: Sequence[Problem],
        ongoing: Collection[str],
        *,
        now: datetime,
        interval: timedelta,
        database: str,
        is_urgent: bool = False,
        alert_id: str | None = None,
    ) -> list[Alert]:
        """Record the result of a check, and return the alerts, escalations and recoveries due.

        Args:
            problems: those that are neither symptoms nor muted. Only these begin an alert.
            ongoing: the keys of everything that is still wrong. Their incidents don't end.
            is_urgent: whether to alert without waiting to see if the problems last.
            alert_id: the id for the alert of a single problem. Defaults to a random one.
        """
        # Several problems may share one incident. The first of them stands for it.
        alertable = {key: group[0] for key, group in _group_by_incident(problems).items()}
        still_wrong = {*alertable, *map(_hash_key, ongoing)}
        for incident in self.incidents.values():
            # A sequel of an alerted incident keeps that incident open, and starts no new one.
            if incident.alert and (sequels := still_wrong.intersection(incident.sequels)):
                incident.seen_at = now
                alertable = {key: alertable[key] for key in alertable if key not in sequels}
        self._forget_ended(alertable, now, interval)
        for key, problem in alertable.items():
            self._open_or_update(key, problem, now, interval)
        # Incidents stay open while their problem persists, even if it is now muted or a symptom.
        for key in still_wrong & self.incidents.keys():
            self.incidents[key].seen_at = now
        # Collect the recoveries, then the first alerts that are due, then the escalations.
        alerts = self._close_recovered(now, interval)
        for key, problem in alertable.items():
            incident = self.incidents[key]
            if not incident.alert and (is_urgent or self._is_due(key, problem, now, interval)):
                alert = _build_alert(problem, incident, database, alert_id or uuid4().hex)
                incident.alert = replace(alert, detail="")
                alerts.append(alert)
        return alerts + self._escalate(problems, now, interval)

    def resume(self, now: datetime, interval: timedelta) -> None:
        """After an outage, forget the older problems that have no alert. They may have ended."""
        for key, incident in list(self.incidents.items()):
            if not incident.alert and now - incident.seen_at > BEGIN_AFTER * interval:
                del self.incidents[key]

    def _forget_ended(self, current: Collection[str], now: datetime, interval: timedelta) -> None:
        """Forget old recoveries, and the problems that have ended before their first alert."""
        self.recovered = {
            key: at for key, at in self.recovered.items() if now - at < _RELAPSE_WITHIN * interval
        }
        self.incidents = {
            key: incident
            for key, incident in self.incidents.items()
            if incident.alert or key in current
        }

    def _open_or_update(
        self, key: str, problem: Problem, now: datetime, interval: timedelta
    ) -> None:
        """Open or update a problem's incident."""
        incident = self.incidents.setdefault(
            key, Incident(started_at=now, seen_at=now, is_relapse=key in self.recovered)
        )
        symptoms = [_incident_key(consequence) for consequence in problem.consequences]
        for symptom in symptoms:
            earlier = self.incidents.get(symptom)
            is_recent = earlier is not None and now - earlier.started_at < _CAUSE_WITHIN * interval
            if is_recent and not incident.alert:
                # The cause takes over the incident of a symptom that showed first.
                incident = self.incidents[key] = self.incidents.pop(symptom)
        incident.symptoms = sorted({*incident.symptoms, *symptoms})
        # Problems with one alert_key share an incident under that key. But once this problem is a
        # symptom, a check reports only its own key. Track that too, or the incident ends early.
        own_keys = [problem.key] if problem.alert_key else []
        incident.sequels = sorted(map(_hash_key, [*problem.sequels, *own_keys]))

    def _is_due(self, key: str, problem: Problem, now: datetime, interval: timedelta) -> bool:
        """Return whether a problem has lasted long enough for its first alert."""
        age = now - self.incidents[key].started_at
        if age < problem.grace:
            return False
        if problem.is_urgent:
            return True
        if problem.kind is Kind.UNRESPONSIVE_WORKER:
            # It has already missed two heartbeats, and is only reported until its leases expire.
            return True
        # A symptom or backlog that outlives another problem (one that this check hasn't seen) gets
        # more time to end by itself.
        is_aftermath = any(
            incident.seen_at < now and (key in incident.symptoms or problem.kind in _BACKLOGS)
            for incident in self.incidents.values()
        )
        intervals = BEGIN_AFTER + _RECOVER_AFTER if is_aftermath else BEGIN_AFTER
        return age >= intervals * interval

    def _escalate(
        self, problems: Sequence[Problem], now: datetime, interval: timedelta
    ) -> list[Alert]:
        """Return another alert for each incident that has worsened."""
        alerts = []
        problems_by_key = _group_by_incident(problems)
        for key, incident in self.incidents.items():
            incident_problems = [
                problem
                for problem_key in (key, *incident.sequels)
                for problem in problems_by_key.pop(problem_key, ())
            ]
            # Skip an ongoing problem that is muted or a symptom: its size is unknown, not zero.
            if incident_problems or incident.seen_at < now:
                alerts += _track_growth(incident, incident_problems, now, interval)
        return alerts

    def _close_recovered(self, now: datetime, interval: timedelta) -> list[Alert]:
        """Close the incidents that are over, and return their recovery notices."""
        recoveries = []
        for key, incident in list(self.incidents.items()):
            intervals = _RECOVER_RELAPSE_AFTER if incident.is_relapse else _RECOVER_AFTER
            if incident.alert and now - incident.seen_at >= intervals * interval:
                recoveries.append(_build_recovery(incident, incident.alert))
                self.recovered[key] = now
                del self.incidents[key]
        return recoveries


def _hash_key(key: str) -> str:
    """Return the stored form of a key. It is hashed, because a key may quote job arguments."""
    return sha256(key.encode()).hexdigest()[:16]


def _incident_key(problem: Problem) -> str:
    """Return the key of the incident that a problem belongs to.

    Problems with one alert, such as the unresponsive workers of a host, share an ``alert_key``.
    """
    return _hash_key(problem.alert_key or problem.key)


def _group_by_incident(problems: Sequence[Problem]) -> dict[str, list[Problem]]:
    """Group problems by their incident's key. In a group, the shortest ``grace`` comes first."""
    groups: dict[str, list[Problem]] = {}
    for problem in sorted(problems, key=lambda problem: problem.grace):
        groups.setdefault(_incident_key(problem), []).append(problem)
    return groups


def _track_growth(
    incident: Incident, problems: Sequence[Problem], now: datetime, interval: timedelta
) -> list[Alert]:
    """Record the size of an alerted incident, and return its escalation if one is due."""
    if incident.alert is None:
        return []
    growth = incident.growth or Growth(alerted_at=now, active_at=now)
    growth.measure(problems, now, _QUIET_SPELL * interval)
    if incident.growth is None:
        # Take the first size as the reported one, from which the problem has to grow.
        incident.growth = growth
        growth.note_alert(now)
    if not problems:
        return []
    keys = {problem.key for problem in problems}
    largest_first = sorted(_with_consequences(problems), key=lambda part: -part.size)
    # Describe the largest of the incident's own problems, as opposed to their consequences.
    main = next(part for part in largest_first if part.key in keys)
    text, detail = _redacted(main)
    if main.size > incident.peak:
        incident.peak = main.size
        incident.alert = replace(incident.alert, text=text)
    # Escalate only once it has been worse for as long as a new problem must last.
    if growth.worse_at is None or now - growth.worse_at < BEGIN_AFTER * interval:
        return []
    # Quote a symptom that is larger than the problem itself. Otherwise name the effects.
    sentences = [_("This problem has worsened since the last alert.")]
    if largest_first[0] is not main:
        consequence_text, _detail = _redacted(largest_first[0])
        sentences += [_("As a result:"), consequence_text]
    elif main.consequences:
        sentences.append(_redacted_effects(main))
    growth.note_alert(now)
    escalation = replace(
        incident.alert,
        text=text,
        detail=" ".join([*sentences, detail]),
        is_error=any(problem.is_error for problem in problems),
        escalated_at=now,
    )
    return [escalation]


def _build_recovery(incident: Incident, alert: Alert) -> Alert:
    """Return the recovery notice, with the total of lost jobs if that exceeds the peak."""
    total = incident.growth.total_lost if incident.growth else 0
    detail = _("Jobs affected in total: %(jobs)s.") % {"jobs": format_number(total)}
    return replace(
        alert, detail=detail if total > incident.peak else "", ended_at=incident.seen_at
    )


def _redacted(problem: Problem) -> tuple[str, str]:
    """Return a problem's text and detail without the parts that come from arguments."""
    text = problem.text
    detail = problem.detail
    for value in sorted(filter(None, problem.private), key=len, reverse=True):
        if value.endswith("."):
            # A whole sentence is left out.
            detail = detail.replace(f". {value}", ".", 1)
        # Whole words only, or a key such as "e" would garble the sentence.
        pattern = rf"(?<!\w){re.escape(value)}(?!\w)"
        text = re.sub(pattern, "…", text)
        detail = re.sub(pattern, "…", detail)
    return text, detail


def _redacted_effects(problem: Problem) -> str:
    """Return what a problem affects, without the parts that come from arguments."""
    public = [replace(effect, text=_redacted(effect)[0]) for effect in problem.consequences]
    return replace(problem, consequences=tuple(public)).effects


def _build_alert(problem: Problem, incident: Incident, database: str, alert_id: str) -> Alert:
    """Return the first alert of an incident."""
    text, detail = _redacted(problem)
    # Most problems are seen only after they have lasted for some time, so backdate the start.
    age = problem.age or timedelta(0)
    return Alert(
        id=alert_id,
        kind=str(problem.kind),
        text=text,
        detail=f"{_redacted_effects(problem)} {detail}".strip(),
        is_error=problem.is_error,
        database=database,
        started_at=min(incident.started_at, incident.seen_at - age),
    )


@dataclass(slots=True, kw_only=True)
class Growth:
    """Tracks an incident's size since its first alert, to decide when it deserves another.

    Attributes:
        active_at: when it last grew or lost a job.
        worse_at: since when it has deserved another alert; None if it doesn't.
        size: the sum of its problems and their consequences, at the last check.
        threshold: the size that deserves another alert.
        earlier: usually None. If it loses jobs again after a quiet spell, this is its size before
            those losses, until an alert has reported them.
        lost: how many of its jobs were dead, expired or cancelled at the last check.
        total_lost: how many ever were, including those that were redriven or are too old to count.
        was_capped: whether, since the last alert, its queue was ever late only because of caps.
        has_spread: whether that queue was late for another reason at the last check.
        spread_at: when an alert last reported that other reason.
    """

    alerted_at: datetime
    active_at: datetime
    worse_at: datetime | None = None
    size: int = 0
    threshold: int = 0
    earlier: int | None = None
    lost: int = 0
    total_lost: int = 0
    was_capped: bool = False
    has_spread: bool = False
    spread_at: datetime | None = None

    def measure(self, problems: Sequence[Problem], now: datetime, quiet: timedelta) -> None:
        """Record the incident's problems at a check. ``quiet`` is the length of a quiet spell."""
        parts = _with_consequences(problems)
        size = sum(part.size for part in parts)
        own_keys = {problem.key for problem in problems}
        losses = [part for part in parts if part.kind in _LOSSES]
        lost = sum(loss.size for loss in losses if loss.key in own_keys)
        # A size counts the losses of 24 hours, so it stays the same if a daily job dies every day.
        # To notice that, also check when the latest job was lost (``last_age`` ago).
        loss_times = [now - loss.last_age for loss in losses if loss.last_age is not None]
        active_at = now if size > self.size else max([self.active_at, *loss_times])
        loses_again = lost > 0 and active_at - self.active_at >= quiet
        if loses_again:
            self.earlier = min(self.size, size)
        newly_lost = lost - self.lost
        # If an old loss has aged out as the new one came, the size hides it. Count one job anyway.
        at_least = 1 if loses_again and size <= self.size else 0
        self.total_lost += max(newly_lost, at_least)
        # Lower the threshold as the problem shrinks. For a backlog, which may rise and fall, do so
        # only after a quiet spell.
        if self.lost or now - self.alerted_at >= quiet:
            self.threshold = min(self.threshold, escalation_threshold(size))
        self._note_other_cause(problems, now, quiet)
        # It is worse if it has grown tenfold, loses jobs again, or is late for a new reason.
        is_worse = size >= self.threshold or self.earlier is not None or self.has_spread
        self.worse_at = (self.worse_at or now) if is_worse else None
        self.size = size
        self.lost = lost
        self.active_at = active_at

    def _note_other_cause(
        self, problems: Sequence[Problem], now: datetime, quiet: timedelta
    ) -> None:
        """Detect that a queue that was late because of tenant caps now has another cause.

        The open alert, which the operator may expect, would otherwise hide an outage of the queue.
        """
        is_capped = [problem.subject is Subject.CAPPED_QUEUE for problem in problems]
        self.was_capped |= any(is_capped)
        # A tenant with short jobs may seem to be at its cap at one check, and not at the next.
        may_repeat = self.spread_at is None or now - self.spread_at >= quiet
        self.has_spread = self.was_capped and may_repeat and not all(is_capped)

    def note_alert(self, now: datetime) -> None:
        """Record that the current size has been reported."""
        if self.has_spread:
            self.was_capped = False
            self.spread_at = now
        # Only the jobs lost since the quiet spell have to grow tenfold. The jobs of this morning's
        # outage must not raise the threshold for this evening's.
        earlier = self.earlier or 0
        self.threshold = earlier + escalation_threshold(self.size - earlier)
        self.alerted_at = now
        self.worse_at = None
        self.earlier = None


def _with_consequences(problems: Sequence[Problem]) -> list[Problem]:
    """Return the problems and their consequences."""
    return [part for problem in problems for part in (problem, *problem.consequences)]
