"""What the judge concludes from a ledger that is rare in a run."""

from __future__ import annotations

from dataclasses import asdict

import pytest

from tests.combinations.history import History
from tests.combinations.plan import Kind
from tests.combinations.promises.keys import enqueue_returns_the_unfinished_job

PLAIN = {
    **dict.fromkeys(["if_started", "group", "delay", "expires", "priority", "batch", "error"]),
    **dict.fromkeys(["has_explicit_key", "replace", "is_callback"], False),
    "event": "enqueue",
    "function": "enqueue",
    "kind": asdict(Kind("throttled", uniqueness="unique_for")),
    "account": 0,
    "max_attempts": 1,
    "wants": "",
    "parents": [],
}


def request(at, *enqueues):
    name = f"r{at}"
    times = {"request": name, "began": at, "at": at + 0.5}
    for number, fields in enumerate(enqueues):
        names = {"call": name, "label": f"{name}.{number}"}
        yield PLAIN | times | names | fields | {"created": "job" in fields}
    yield times | {"event": "close", "committed": True}


def finished(at, job, status):
    empty = dict.fromkeys(["result", "fingerprint", "end_reason", "cause", "claimed_at"])
    fields = {"job": job, "generation": 0, "claim": 0, "status": status, "message": ""}
    return empty | fields | {"event": "finished", "at": at, "ended_at": at}


@pytest.mark.parametrize(
    ("status", "ended_at", "is_broken"),
    [("cancelled", 5, False), ("completed", 5, True), ("cancelled", 2, True), ("dead", 8, True)],
)
def test_a_callback_yields_its_key_once_a_members_duplicate_has_failed(
    status, ended_at, is_broken
):
    callback = {"key": 2, "job": 2, "is_callback": True, "wants": "after", "parents": [100]}
    lines = [
        *request(1, {"key": 1, "job": 1}),
        *request(3, {"key": 1, "batch": 100}, callback),
        *request(6, {"key": 2, "job": 3}),
        finished(ended_at, 1, status),
        finished(9, 2, "cancelled"),
        finished(9, 3, "completed"),
    ]

    assert any(enqueue_returns_the_unfinished_job(History(lines))) == is_broken
