"""Prefixes of gate names, as stored in the ``held_by`` column of a blocked job.

Statements use them as ``@LIMIT_GATE`` and so on. They are stored, so they can never change.
"""

from __future__ import annotations

from typing import Final

#: Followed by the name of the limit and, if it has keys, ``/KEY``.
LIMIT: Final = "limit "

#: The built-in limit that starts a schedule's runs one at a time, and has no row in ``limits``.
#: Followed by ``tenant TENANT,ID``, with the id of the schedule.
SCHEDULE: Final = f"{LIMIT}django_pgjobs.schedule/"

#: Replaces ``LIMIT`` in the rows of ``limit_uses`` that record that a limit is exhausted.
EXHAUSTED: Final = "exhausted "

#: Followed by ``TENANT/KEY``.
GROUP: Final = "group "

#: Followed by the name of the circuit breaker and, if it has keys, ``/KEY``.
BREAKER: Final = "breaker "

#: Joins the name of a host's breaker to a URL's digest, in the name of a webhook URL's breaker.
URL_KEY: Final = ',"url '

#: Followed by the name of a paused job.
PAUSE: Final = "job-pause "

#: Followed by an id.
JOB: Final = "job "
BATCH: Final = "batch "

#: ``job_places`` uses these to record the jobs that share a key.
#: Followed by ``TENANT/HASH``; see ``store.enqueue.key_gate``.
KEY: Final = "key "
DEBOUNCE: Final = "debounce "

#: Where a superseded job is blocked until it is cancelled, so that no worker can claim it.
SUPERSEDED: Final = f"{KEY}superseded"

PREFIXES: Final = {
    "LIMIT": LIMIT,
    "SCHEDULE": SCHEDULE,
    "EXHAUSTED": EXHAUSTED,
    "GROUP": GROUP,
    "BREAKER": BREAKER,
    "PAUSE": PAUSE,
    "JOB": JOB,
    "BATCH": BATCH,
    "KEY": KEY,
    "DEBOUNCE": DEBOUNCE,
}


def split_gate(gate: str) -> tuple[str, str]:
    """Return the prefix of a gate, and what follows it."""
    kind, space, subject = gate.partition(" ")
    return kind + space, subject


def schedule_gate(tenant_id: int, schedule_id: int) -> str:
    """Return the gate at which a schedule's runs wait for each other."""
    return f"{SCHEDULE}tenant {tenant_id},{schedule_id}"


def url_breaker_name(host_breaker: str, digest: str) -> str:
    """Return the name of a webhook URL's breaker."""
    return f'{host_breaker}{URL_KEY}{digest}"'


def host_breaker_name(name: str) -> str:
    """Given the name of a URL's breaker, return its host's. Return any other name unchanged."""
    return name.partition(URL_KEY)[0]


def gate_label(name: str | None) -> str:
    """Format a gate or breaker for display: ``api/"shop","a.com"`` is ``api (shop, a.com)``."""
    if name and name.startswith(SCHEDULE):
        return f"schedule {name.rpartition(',')[2]}"
    declared, _slash, key = (name or "").partition("/")
    # A group's key is plain text. Those of limits and breakers are JSON.
    if declared.startswith(GROUP):
        return name or ""
    if key == "null":
        return declared
    if '"' not in key:
        return name or ""
    key_label = key.removesuffix(",null").replace('"', "").replace(",", ", ")
    return f"{declared} ({key_label})"
