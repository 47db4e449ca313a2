"""The keys under which the ledger stores incidents, which are its records of ongoing problems.

Each problem has a ``key``, a string that identifies it, such as ``queue:email``. Problems that get
one alert together, such as the unresponsive workers of one host, also share an ``alert_key``.
"""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import sha256

from ..status.problems import Problem


def hash_key(key: str) -> str:
    """Return the stored form of a key. It is hashed, because a key may quote job arguments."""
    return sha256(key.encode()).hexdigest()[:16]


def incident_key(problem: Problem) -> str:
    """Return the key of the incident that a problem belongs to."""
    return hash_key(problem.alert_key or problem.key)


def group_by_incident(problems: Sequence[Problem]) -> dict[str, list[Problem]]:
    """Group problems by their incident's key. In a group, the shortest ``grace`` comes first."""
    groups: dict[str, list[Problem]] = {}
    for problem in sorted(problems, key=lambda problem: problem.grace):
        groups.setdefault(incident_key(problem), []).append(problem)
    return groups
