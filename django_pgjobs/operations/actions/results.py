"""The base class of the results of actions on jobs."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, fields
from typing import Self


@dataclass(frozen=True, slots=True)
class Result:
    """A result whose fields are lists of jobs."""

    @classmethod
    def sum(cls, parts: Iterable[Self]) -> Self:
        """Combine the results of several batches."""
        parts = list(parts)
        lists = []
        for field in fields(cls):
            lists.append([job for part in parts for job in getattr(part, field.name)])
        return cls(*lists)
