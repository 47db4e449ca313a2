"""Base classes of the results of actions on jobs."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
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


class IterableResult:
    """A result that, when iterated, yields itself once.

    For callers that treat ``cancel_matching`` and ``redrive_matching`` as generators, as in
    ``Cancellation.sum(cancel_matching(…))``.
    """

    # Not a dataclass field, because commands print the fields as JSON.
    __slots__ = ("_is_exhausted",)

    def __iter__(self) -> Iterator[Self]:
        yield self

    def __next__(self) -> Self:
        if hasattr(self, "_is_exhausted"):
            raise StopIteration
        object.__setattr__(self, "_is_exhausted", True)
        return self
