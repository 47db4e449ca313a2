"""The job list's search syntax: an id, part of a name, ``queue:email`` or ``order_id=7``."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Any, Final

from django.db import models
from django.db.models.fields.json import KeyTransform
from django.utils.translation import gettext as _

from ...definitions.arguments.payloads import stored_forms
from ..common.base import BIGINT

#: The column that each search prefix filters by.
WORDS: Final = {
    "id": "id",
    "job": "job_name",
    "queue": "queue_name",
    "tenant": "tenant_id",
    "batch": "batch_id",
    "key": "idempotency_key",
    "fingerprint": "fingerprint",
}
TAG: Final = "tag"

_NUMBERS: Final = frozenset({"id", "tenant_id", "batch_id"})
_NUMBER: Final = re.compile(r"#?(-?[0-9]{1,19})")
_TERM: Final = re.compile(
    r'\s*(?:(?P<word>[a-z]+):|(?P<argument>[^\W\d]\w*)=)?(?:"(?P<quoted>[^"]*)"|(?P<bare>[^\s"]+))'
)


class SearchError(Exception):
    """The search text is invalid. The message is shown to the user."""


@dataclass(frozen=True, slots=True)
class Search:
    """Parsed search text. A job has to match all of it.

    Attributes:
        columns: Exact values by column.
        parts: Substrings of the job name.
        tags: Tags that the job must have.
        arguments: Argument names, with their values as typed.
    """

    columns: dict[str, Any] = field(default_factory=dict)
    parts: list[str] = field(default_factory=list)
    tags: list[str] = field(default_factory=list)
    arguments: list[tuple[str, str]] = field(default_factory=list)

    @property
    def is_private(self) -> bool:
        """True if the results would reveal something about payloads."""
        return bool(self.tags or self.arguments or "idempotency_key" in self.columns)

    @property
    def is_exact(self) -> bool:
        """True if the search has only exact column values."""
        return not (self.parts or self.tags or self.arguments)

    def narrow(self, jobs: models.QuerySet[Any]) -> models.QuerySet[Any]:
        """Return those of ``jobs`` that match."""
        if not self.columns.keys() <= {column.name for column in jobs.model._meta.fields}:
            return jobs.none()
        jobs = jobs.filter(**self.columns)
        for part in self.parts:
            jobs = jobs.filter(job_name__icontains=part)
        if self.tags:
            jobs = jobs.filter(meta__tags__contains=self.tags)
        for number, (name, text) in enumerate(self.arguments):
            argument = {f"argument_{number}": KeyTransform(name, "payload")}
            jobs = jobs.alias(**argument).filter(**{f"argument_{number}__in": stored_forms(text)})
        return jobs


def parse(text: str) -> Search:
    """Parse a search such as ``queue:email order_id=88412``.

    A bare number is an id, and a bare word is part of a job name. Values that contain spaces go in
    double quotes.

    Raises:
        SearchError: The text is invalid.
    """
    search = Search()
    rest = text.strip()
    while rest:
        term = _TERM.match(rest)
        if term is None or "\x00" in rest:
            raise SearchError(_("“%(text)s” is not a valid search.") % {"text": rest})
        _add(search, term)
        rest = rest[term.end() :].lstrip()
    return search


def whole_number(text: str) -> int:
    """Parse a number such as ``17`` or ``#17``.

    Raises:
        SearchError: The text isn't a number, or doesn't fit in a bigint.
    """
    match = _NUMBER.fullmatch(text)
    if match is None or int(match[1]) not in BIGINT:
        raise SearchError(_("“%(text)s” is not a valid id.") % {"text": text})
    return int(match[1])


def _add(search: Search, term: re.Match[str]) -> None:
    value = term["bare"] if term["quoted"] is None else term["quoted"]
    word = term["word"]
    if term["argument"]:
        search.arguments.append((term["argument"], value))
    elif word == TAG:
        search.tags.append(value)
    elif word is None and not _NUMBER.fullmatch(value):
        search.parts.append(value)
    else:
        _add_column(search, term[0].strip(), WORDS.get(word or "id"), value)


def _add_column(search: Search, text: str, column: str | None, value: str) -> None:
    if column is None:
        words = ", ".join(f"{word}:" for word in (*WORDS, TAG))
        raise SearchError(
            _("“%(text)s” is not a valid search. Use one of these prefixes: %(words)s")
            % {"text": text, "words": words}
        )
    wanted = whole_number(value) if column in _NUMBERS else value
    if search.columns.setdefault(column, wanted) != wanted:
        raise SearchError(_("The filter has two different values for one field."))
