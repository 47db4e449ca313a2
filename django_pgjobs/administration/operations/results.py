"""Base class of results that can also be used as an iterator of partial results."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Self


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
