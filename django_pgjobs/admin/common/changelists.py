"""Keyset pagination for the list of attempts, a table too large for COUNT, sorting or OFFSET.

The URL gives the last key of the previous page, as ``?before=…``. See ``keysets``.
"""

from __future__ import annotations

import re
from typing import Any, Final

from django.contrib.admin.options import IncorrectLookupParameters
from django.contrib.admin.views.main import ChangeList
from django.http import HttpRequest

from .base import BIGINT
from .keysets import Keyset

BEFORE_VAR: Final = "before"

#: ``claim`` numbers a job's claims, including those that don't count as attempts.
_NEWEST: Final = Keyset(("job_id", "claim"), descending=True)

_POSITION: Final = re.compile(r"(\d{1,19})\.(\d{1,19})", re.ASCII)


class AttemptChangeList(ChangeList):
    """Attempts in descending primary key order, so the newest job comes first.

    Attributes:
        is_first: This is the first page.
        newest: The query string of the first page.
        older: The query string of the next page, or None.
    """

    def get_queryset(self, request: HttpRequest, *args: Any, **kwargs: Any) -> Any:
        """Return the rows that match. A new search starts at the newest page."""
        self.params.pop(BEFORE_VAR, None)
        self.filter_params.pop(BEFORE_VAR, None)
        return super().get_queryset(request, *args, **kwargs)

    def get_ordering(self, request: HttpRequest, queryset: Any) -> list[Any]:
        # Ignore ?o=. Django would sort by any column that it names, even an unsortable one.
        return ["-job_id", "-claim"]

    def get_results(self, request: HttpRequest) -> None:
        """Read one page, plus one row to find out whether another page follows."""
        model_admin: Any = self.model_admin
        position = _parse_position(request.GET.get(BEFORE_VAR))
        queryset = self.queryset.defer(*model_admin.private_fields)
        if position is not None:
            queryset = _NEWEST.after(queryset, [*position])
        rows = list(queryset[: self.list_per_page + 1])
        self.result_list = rows[: self.list_per_page]
        self.is_first = position is None
        self.newest = self.get_query_string()
        self.older = None
        if len(rows) > self.list_per_page:
            last = self.result_list[-1]
            self.older = self.get_query_string({BEFORE_VAR: f"{last.job_id}.{last.claim}"})
        self._set_template_values()

    def _set_template_values(self) -> None:
        # Equal counts keep Django's templates from showing a total, or "select all".
        self.result_count = self.full_result_count = len(self.result_list)
        self.show_full_result_count = False
        self.show_admin_actions = True
        self.can_show_all = self.multi_page = False


def _parse_position(text: str | None) -> tuple[int, int] | None:
    if text is None:
        return None
    match = _POSITION.fullmatch(text)
    if match is None or any(int(number) not in BIGINT for number in match.groups()):
        raise IncorrectLookupParameters(text)
    return int(match[1]), int(match[2])
