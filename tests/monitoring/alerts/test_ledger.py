"""When a problem gets an alert and a recovery. Times are numbers of checks."""

from __future__ import annotations

import json
from datetime import timedelta

from django_pgjobs.monitoring.alerts.ledger import Ledger
from django_pgjobs.monitoring.status.problems import Kind, Problem
from tests.monitoring.alerts.watching import INTERVAL, START

LATE = Problem("late", kind=Kind.LATE_QUEUE)
DEAD = Problem("dead", kind=Kind.DEAD_JOBS)
HUNG = Problem("hung", kind=Kind.LONG_RUNNING, consequences=(DEAD,))


def play(*phases):
    """Return what is sent for phases of (checks, problems, keys of muted problems)."""
    state, sent, check = "{}", [], 0
    for checks, problems, *muted in phases:
        ongoing = {*muted, *(one.key for cause in problems for one in cause.consequences)}
        for _ in range(checks):
            ledger, now = Ledger.from_json(state), START + check * INTERVAL
            alerts = ledger.tracker.note(
                problems, ongoing, now=now, interval=INTERVAL, database="default"
            )
            sent += [(check, "end" if one.ended_at else "begin", one.text) for one in alerts]
            state, check = ledger.to_json(), check + 1
    return sent


def test_a_lasting_problem_gets_one_alert_and_one_recovery():
    assert play((100, [LATE]), (100, [])) == [(3, "begin", "late"), (105, "end", "late")]


def test_brief_problems_get_nothing():
    assert play(*[(3, [LATE]), (1, [])] * 5) == []


def test_an_unresponsive_worker_is_reported_at_once():
    worker = Problem("worker", kind=Kind.UNRESPONSIVE_WORKER)

    assert play((1, [worker]), (9, [])) == [(0, "begin", "worker"), (6, "end", "worker")]


def test_a_problem_and_its_sequel_are_one_incident():
    none = Problem("none", kind=Kind.NO_WORKERS)
    worker = Problem("worker", kind=Kind.UNRESPONSIVE_WORKER, sequels=(none.key,))

    sent = play((2, [worker]), (1, []), (50, [none]), (9, []), (4, [none]))

    assert sent == [(0, "begin", "worker"), (58, "end", "worker"), (65, "begin", "none")]


def test_a_problem_that_keeps_coming_back_does_not_flap():
    sent = play(*[(5, [LATE]), (30, [])] * 20, (100, []))

    assert [what for _, what, _ in sent] == ["begin", "end", "begin", "end"]


def test_muting_is_no_recovery_and_unmuting_no_new_problem():
    assert play((5, [DEAD]), (50, [], DEAD.key), (5, [DEAD])) == [(3, "begin", "dead")]


def test_a_muted_problem_gets_no_alert():
    assert play((2, [DEAD]), (50, [], DEAD.key)) == []


def test_the_backlog_after_a_fix_gets_time_to_drain():
    for backlog in (LATE, DEAD):
        sent = play((5, [HUNG]), (5, [backlog]), (20, []))

        assert [text for *_, text in sent] == ["hung", "hung"]


def test_a_backlog_that_stays_is_reported():
    assert play((5, [HUNG]), (20, [LATE]))[-1][1:] == ("begin", "late")


def test_the_recent_alert_of_a_symptom_stands_for_its_cause():
    assert play((5, [DEAD]), (50, [HUNG]), (9, [])) == [(3, "begin", "dead"), (60, "end", "dead")]


def test_an_old_alert_does_not_hide_a_new_cause():
    assert play((50, [DEAD]), (5, [HUNG])) == [(3, "begin", "dead"), (53, "begin", "hung")]


def test_arguments_are_neither_sent_nor_stored():
    problem = Problem("a/ann", "ann", key="breaker:ann", message="ann", private=("ann",))
    ledger = Ledger()

    alerts = ledger.tracker.note(
        [problem], (), now=START, interval=INTERVAL, database="x", is_urgent=True
    )
    ledger.add(alerts, ["email"], now=START)

    assert [alert.text for alert in alerts] == ["a/…"]
    assert "ann" not in ledger.to_json().replace("channels", "")


def test_an_undelivered_alert_is_dropped_after_a_day():
    ledger = Ledger()
    alerts = ledger.tracker.note(
        [DEAD], (), now=START, interval=INTERVAL, database="x", is_urgent=True
    )
    ledger.add(alerts, ["email"], now=START)

    ledger.add([], ["email"], now=START + timedelta(days=1))

    assert ledger.deliveries == []


def test_the_stored_ledger_is_the_one_that_0_14_4_reads_and_writes():
    at = START.isoformat()
    alert = {
        "id": "first", "kind": "dead_jobs", "text": "dead", "detail": "", "is_error": False,
        "database": "x", "started_at": at, "ended_at": None, "escalated_at": None,
    }  # fmt: skip
    growth = {
        "alerted_at": at, "active_at": at, "worse_at": None, "size": 1, "threshold": 10,
        "earlier": None, "lost": 1, "total_lost": 1, "was_capped": False, "has_spread": False,
        "spread_at": None,
    }  # fmt: skip
    incident = {
        "started_at": at, "seen_at": at, "is_relapse": False, "alert": alert, "peak": 1,
        "growth": growth, "symptoms": [], "sequels": [],
    }  # fmt: skip
    stored = {
        "incidents": {"4755f30143856ed9": incident},
        "recovered": {"0123456789abcdef": at},
        "deliveries": [{"alert": alert, "channels": ["email"], "queued_at": at}],
        "outage_id": "next",
        "checked_at": at,
        "unheard_at": at,
        "unheard_channels": ["email"],
    }

    ledger = Ledger.from_json(json.dumps(stored | {"key_of_a_later_release": 1}))
    alerts = ledger.tracker.note(
        [DEAD], (), now=START, interval=INTERVAL, database="x", is_urgent=True
    )

    assert alerts == []
    assert ledger.is_delivery_overdue(START + timedelta(hours=1), INTERVAL)
    assert json.loads(ledger.to_json()) == stored
