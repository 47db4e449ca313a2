"""Numbered pages, for lists that are ranked by a computed value or belong to one object.

No index has such an order, so skipping rows costs little more than ranking them. Unlike Django's
paginator, this counts nothing. Tables that grow with the history use ``keysets`` instead.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Final, TypeVar

from django.db.models import QuerySet
from django.http import HttpRequest

from .links import parse_url_id

T = TypeVar("T")
U = TypeVar("U")

#: Keeps the offset within the range of an integer.
_LAST_PAGE: Final = 1_000_000


@dataclass(frozen=True, slots=True)
class Pager:
    """The page that a request asks for. Each list on one page needs its own ``parameter``."""

    request: HttpRequest
    size: int
    parameter: str = "p"

    @property
    def number(self) -> int:
        """The number of the page, from 1. An invalid one means the first page."""
        return min(parse_url_id(self.request.GET.get(self.parameter, "")) or 1, _LAST_PAGE)

    @property
    def skipped(self) -> int:
        """The number of rows on earlier pages."""
        return (self.number - 1) * self.size

    @property
    def limit(self) -> int:
        """The number of rows to read. The extra one tells whether another page follows."""
        return self.size + 1

    def read(self, rows: QuerySet[Any, Any] | Sequence[Any]) -> Paged[Any]:
        """Return this page of all rows, whose order must have no ties."""
        return self.cut(list(rows[self.skipped : self.skipped + self.limit]))

    def cut(self, rows: Sequence[T]) -> Paged[T]:
        """Return this page, given the rows that were read with ``skipped`` and ``limit``."""
        return Paged(rows[: self.size], self, has_next=len(rows) > self.size)

    def page_url(self, number: int) -> str:
        """Return the query string of another page, with the same filters."""
        query = self.request.GET.copy()
        query[self.parameter] = str(number)
        return f"?{query.urlencode()}"


class Paged(list[T]):
    """The rows of one page, with the links that ``includes/pages.html`` shows."""

    def __init__(self, rows: Iterable[T], pager: Pager, *, has_next: bool) -> None:
        super().__init__(rows)
        self.pager = pager
        self.next = pager.page_url(pager.number + 1) if has_next else ""
        self.previous = pager.page_url(pager.number - 1) if pager.skipped else ""

    def with_rows(self, rows: Iterable[U]) -> Paged[U]:
        """Return the same page, with its rows prepared for display."""
        return Paged(rows, self.pager, has_next=bool(self.next))


def search_text(request: HttpRequest) -> str:
    """Return what was typed into ``includes/search.html``."""
    return request.GET.get("q", "").replace("\x00", "").strip()
