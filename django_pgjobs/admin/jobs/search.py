"""The job list's search syntax. It reads what people type or paste: ids, URLs, logs, errors.

``parse`` first looks for something that was pasted whole: a list of ids, an admin URL, a log line
or an error. Any other text is split into terms, of three kinds:

- A *prefixed* term, such as ``queue:email``, names what to search. Most prefixes stand for a
  column.
- An argument, such as ``order_id=88412``, is looked for in the payload.
- A plain word or a time is looked for in several places.

Each term that no index covers is a ``Term``, with its condition on a job's row. The conditions on
a job's arguments come from ``search_arguments``.

Some texts can be read in two ways: in ``timeout 123``, the number may be part of an error or a
job's id. The search then carries a second search, ``by_id``, and the list shows the jobs of both.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import Any, Final, Protocol
from urllib.parse import parse_qs, urlsplit

from django.db import models
from django.db.models import Exists, F, Model, OuterRef, Q, TextField, Value
from django.db.models.functions import Concat
from django.db.models.lookups import IRegex
from django.utils import timezone

from ...models import CompletedJob, JobAttempt
from ...operations.job_names import with_former_names
from ...operations.typed_tenants import read_tenant
from ...parsing import ParseError, parse_datetime, parse_id, parse_ids
from ...schema.job_meta import SCHEDULE, TASK_ID
from ...states import JobStatus
from ...store.history import CLOCK_SKEW
from ...utils.translation import gettext as _
from ..common.base import BIGINT, is_storable
from ..common.markup import format_local_time
from .search_arguments import has_argument

#: The lookup that selects jobs by a tuple of ids.
ID_LOOKUP: Final = "id__in"

#: The lookup that each search prefix filters by.
_PREFIX_COLUMNS: Final = {
    "id": ID_LOOKUP,
    "job": "job_name",
    "queue": "queue_name",
    "tenant": "tenant_id",
    "batch": "batch_id",
    "key": "idempotency_key",
    "fingerprint": "fingerprint",
    "status": "status",
    "group": "group_key",
    "gate": "held_by",
}
#: All prefixes, in the order in which the hint lists them.
_PREFIXES: Final = (
    *("id", "job", "queue", "tenant", "batch", "key", "fingerprint", "tag"),
    *("error", "text", "status", "group", "gate", "schedule"),
)
_COLUMN_PREFIXES: Final = {column: prefix for prefix, column in _PREFIX_COLUMNS.items()}

#: An argument with one of these names may also mean the job's own id, as in a log line.
_ID_NAMES: Final = frozenset({"id", "job_id"})

#: More words than this are a sentence, which is searched for as a whole.
_WORDS_AT_MOST: Final = 3
_TERMS_AT_MOST: Final = 20
_IDS_AT_MOST: Final = 1_000
_MAX_TEXT_LENGTH: Final = 10_000

#: Straightens curly quotes, and removes invisible characters that come with pasted text.
_TYPOGRAPHY: Final = str.maketrans("“”„\u2018\u2019", '"""\'\'', "\u200b\u200e\u200f\u2060\ufeff")

#: A number that may be an id, such as ``17`` or ``#17``.
_NUMBER: Final = r"#?[0-9]{1,19}"

#: Nothing but numbers, perhaps after a word: ``job #17``, ``17, 18``.
_ID_LIST: Final = re.compile(r"(?:(?:job|id)[ :] ?)?[#0-9][#0-9,;.\s]*", re.I)

#: The URL of a job, a batch or their lists in the admin.
_ADMIN_URL: Final = re.compile(r"/django_pgjobs/(activejob|completedjob|jobbatch)/([0-9]{1,19})?")

#: The job's id in a line of a worker's log.
_WORKER_LOG_LINE: Final = re.compile(
    r"\bid=([0-9]{1,19}) (?:name=\S+ (?:attempt|for_s|stuck)=|fence_token=)"
)

#: The task's id in a line of Celery's log, such as ``shop.tasks.mail[UUID]``.
_CELERY_LOG_LINE: Final = re.compile(r"\b[\w.]+\[([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})\]")

#: An id within other text, such as ``job_id=17`` or ``#17``. One of the two groups has the id.
_MENTIONED_ID: Final = re.compile(
    r"(?:\bjob[ _]?id|\bjob|\bid)[\"']?\s?[=:]?\s?[\"'#]?([0-9]{1,19})\b"
    r"|(?:#|Job: \S+ )([0-9]{1,19})\b",
    re.I,
)

#: An exception's class and its colon. The group leaves out the module.
_EXCEPTION: Final = re.compile(r"(?<!\S)(?:\w+\.)*([A-Z][A-Z0-9_]*[a-z]\w*): ")

#: A date in one of the common formats, optionally with a time and a zone.
_TIME: Final = (
    r"(?:\d{4}-\d\d-\d\d|\d\d?\.\d\d?\.\d{4}|\d\d?/\d\d?/\d{4}"
    r"|[a-z]{3,9}\.? \d\d?, \d{4}|\d\d? [a-z]{3,9} \d{4}|today|yesterday)"
    r"(?:(?:T|,? )\d\d?:\d\d(?::\d\d(?:[.,]\d+)?)?(?: ?[ap]\.?m\b\.?)?"
    r"(?:Z| UTC| ?[+-]\d\d(?::?\d\d)?)?(?:\[[\w/+-]+\])?)?"
)

#: One term, such as ``queue:email`` or ``order_id=7``. It may start with a ``name``, a ``sign``
#: (":" or "=") and ``space``. The value follows, in exactly one of the ``_VALUE_GROUPS``:
#:
#: - ``double`` or ``single``: a text in such quotes.
#: - ``time``: a date, perhaps with a time.
#: - ``bare``: any other word.
_TERM: Final = re.compile(
    rf"""[\s,;]*
    (?:(?P<name>[^\W\d][\w.]*)\s*(?P<sign>=|:(?!//))(?P<space>\s*))?
    (?:"(?P<double>[^"]*)"|'(?P<single>[^']*)'(?!\w)
      |(?P<time>(?-x:{_TIME}))(?![^\s,;])
      |(?P<bare>\S*[^\s,;]))[,;]*""",
    re.X | re.I,
)
_VALUE_GROUPS: Final = ("double", "single", "time", "bare")

#: The characters of an error that are compared. Its start is enough to identify it.
_MAX_ERROR_LENGTH: Final = 200


class Term(Protocol):
    """A part of a search. ``str()`` tells the user how it was understood."""

    def condition(self, model: type[Model], *, shows_payloads: bool) -> Q:
        """Return the condition, which uses private columns only with ``shows_payloads``."""
        ...


@dataclass(frozen=True, slots=True)
class Text:
    """Part of a job's name or of an error, or a whole value such as an argument or a tag."""

    text: str

    def condition(self, model: type[Model], *, shows_payloads: bool) -> Q:
        condition = (
            Q(job_name__icontains=self.text) | Q(queue_name=self.text) | Q(group_key=self.text)
        )
        if model is CompletedJob:
            condition |= Q(fingerprint=self.text)
        if shows_payloads:
            condition |= Q(idempotency_key=self.text) | Q(meta__tags__contains=[self.text])
            condition |= has_argument(names=(), text=self.text) | _has_task_id(self.text)
        return condition | Error(self.text).condition(model, shows_payloads=shows_payloads)

    def __str__(self) -> str:
        return _("“%(text)s” in the job name or an error, or as a whole value") % {
            "text": self.text
        }


@dataclass(frozen=True, slots=True)
class Error:
    """Part of ``Class: message``, from any attempt of the job."""

    text: str

    def condition(self, model: type[Model], *, shows_payloads: bool) -> Q:
        pattern = self._build_pattern()
        whole = Concat("error_class", Value(": "), "error_message", output_field=TextField())
        matches = Q(IRegex(whole if shows_payloads else F("error_class"), pattern))
        # The time prunes partitions. It also keeps the planner from hashing all attempts at once.
        attempts = JobAttempt.objects.filter(
            matches, job_id=OuterRef("pk"), finished_at__gt=OuterRef("created_at") - CLOCK_SKEW
        )
        # A finished job has its last error in its own row, so most jobs need no lookup.
        if model is CompletedJob:
            return matches | (Q(claims__gt=1) & Q(Exists(attempts)))
        return Q(claims__gt=0) & Q(Exists(attempts))

    def _build_pattern(self) -> str:
        # The text may have been copied from a page that shortened it.
        text = self.text.removesuffix("…").removesuffix("...") or self.text
        # A search field drops line breaks or turns them into spaces.
        pattern = r"\s*".join(map(re.escape, text[:_MAX_ERROR_LENGTH].split()))
        # Match whole numbers only, so that a search for "order 12" doesn't find "order 123". But
        # if the text was cut, here or before, its last number may be incomplete.
        if text[:1].isdecimal():
            pattern = f"(?<![0-9]){pattern}"
        if self.text[-1:].isdecimal() and len(text) <= _MAX_ERROR_LENGTH:
            pattern += "(?![0-9])"
        return pattern

    def __str__(self) -> str:
        return _("“%(text)s” in an error") % {"text": self.text}


@dataclass(frozen=True, slots=True)
class Argument:
    """An argument's value, or one item of a list. Dots in the name lead into a dict.

    ``id=7`` may also mean the job's own id. ``job_ids`` is then ``(7,)``, and either may match.
    """

    name: str
    value: str
    job_ids: tuple[int, ...] = ()

    def condition(self, model: type[Model], *, shows_payloads: bool) -> Q:
        condition = Q(pk__in=self.job_ids)
        if not shows_payloads:
            return condition
        if self.name == "task_id":
            condition |= _has_task_id(self.value)
        return condition | has_argument(self.name.split("."), self.value)

    def __str__(self) -> str:
        return _("the argument %(name)s with the value “%(value)s”") % {
            "name": self.name,
            "value": self.value,
        }


@dataclass(frozen=True, slots=True)
class Tag:
    """One of the job's tags."""

    name: str

    def condition(self, model: type[Model], *, shows_payloads: bool) -> Q:
        return Q(meta__tags__contains=[self.name]) if shows_payloads else Q(pk__in=[])

    def __str__(self) -> str:
        return f"tag:{self.name}"


@dataclass(frozen=True, slots=True)
class ScheduleName:
    """The name of the schedule that enqueued the job."""

    name: str

    def condition(self, model: type[Model], *, shows_payloads: bool) -> Q:
        return Q(meta__contains={SCHEDULE: self.name})

    def __str__(self) -> str:
        return f"schedule:{self.name}"


@dataclass(frozen=True, slots=True)
class Time:
    """A second, minute or day in which something happened to the job, or an argument's value."""

    text: str
    start: datetime
    length: timedelta

    def condition(self, model: type[Model], *, shows_payloads: bool) -> Q:
        condition = has_argument(names=(), text=self.text) if shows_payloads else Q()
        finished = ["completed_at"] if model is CompletedJob else []
        for column in ("created_at", "scheduled_at", "locked_at", *finished):
            condition |= Q(
                **{f"{column}__gte": self.start, f"{column}__lt": self.start + self.length}
            )
        return condition

    def __str__(self) -> str:
        return _("enqueued, due, started or finished between %(start)s and %(end)s (%(zone)s)") % {
            "start": format_local_time(self.start),
            "end": format_local_time(self.start + self.length),
            "zone": timezone.get_current_timezone_name(),
        }


def _has_task_id(text: str) -> Q:
    """Return the condition that a job is the Celery task with this id."""
    return Q(meta__contains={TASK_ID: text})


#: The prefixes that stand for no column, with the class of their condition.
_PREFIX_TERMS: Final[dict[str, Callable[[str], Term]]] = {
    "tag": Tag,
    "error": Error,
    "text": Text,
    "schedule": ScheduleName,
}


class SearchError(Exception):
    """The search text is invalid. The message is shown to the user."""


@dataclass(frozen=True, slots=True)
class Search:
    """Parsed search text.

    For example, ``queue:email order_id=7`` has the column ``queue_name`` and one term.

    A job must match ``columns``. It must also match either all of ``terms``, or ``phrase``.

    Attributes:
        columns: Exact values by lookup.
        terms: The conditions that no index covers.
        phrase: The terms as one text, if they may be a pasted error or value. For example,
            ``Jane Doe`` may be two words to find separately, or the value of one argument.
        by_id: A second reading, for text that may also name jobs by id. Its jobs are looked up
            first, so they are found however old they are.
        needs_payloads: The search makes no sense without the permission to view payloads.
        hint: What to tell the user if nothing is found.
    """

    columns: dict[str, Any] = field(default_factory=dict)
    terms: tuple[Term, ...] = ()
    phrase: Text | None = None
    by_id: Search | None = None
    needs_payloads: bool = False
    hint: str = ""

    @property
    def has_only_columns(self) -> bool:
        """True if the search has only exact column values."""
        return not self.terms

    def narrow(self, jobs: models.QuerySet[Any], *, shows_payloads: bool) -> models.QuerySet[Any]:
        """Return those of ``jobs`` that match."""
        model = jobs.model
        table_columns = {ID_LOOKUP, *(column.name for column in model._meta.fields)}
        # Some columns are in only one table. For example, no finished job is blocked by a gate.
        if not self.columns.keys() <= table_columns:
            return jobs.none()
        condition = Q(
            *(term.condition(model, shows_payloads=shows_payloads) for term in self.terms)
        )
        if self.phrase:
            condition |= self.phrase.condition(model, shows_payloads=shows_payloads)
        return jobs.filter(condition, **with_former_names(self.columns))

    def describe(self) -> list[str]:
        """Return how each part of the text was understood."""
        columns = []
        for lookup, value in self.columns.items():
            shown = ", ".join(map(str, value)) if lookup == ID_LOOKUP else value
            columns.append(f"{_COLUMN_PREFIXES[lookup]}:{shown}")
        return [*columns, *map(str, self.terms)]


def parse(text: str, tenants: Collection[int] | None = ()) -> Search:
    """Parse a search such as ``queue:email order_id=88412``.

    ``tenants`` are those that ``tenant:`` may find by their name. None means all.

    Raises:
        SearchError: The text is invalid.
    """
    if len(text) > _MAX_TEXT_LENGTH or "\x00" in text:
        raise SearchError(_("“%(text)s” is not a valid search.") % {"text": f"{text[:50]}…"})
    original_text = text
    text = text.translate(_TYPOGRAPHY).strip()
    if reference_search := _read_reference(text, tenants):
        return reference_search
    mentioned_ids = _find_mentioned_ids(text)
    # An error is compared with the stored message, so it keeps its own quotes.
    if error := _read_error(original_text.strip()):
        by_id = Search({ID_LOOKUP: mentioned_ids}) if mentioned_ids else None
        return Search(terms=(error,), by_id=by_id)
    return _read_terms(text, mentioned_ids, tenants)


def prefixed(word: str, value: str) -> str:
    """Return the search for an exact value, such as ``gate:"limit api"``."""
    return f"{word}:'{value}'" if '"' in value else f'{word}:"{value}"'


def read_id(text: str) -> int:
    """Parse the id of one job, in any spelling that the search accepts.

    Raises:
        SearchError: The text doesn't name exactly one job.
    """
    search = parse(text)
    ids: tuple[int, ...] = (search.by_id or search).columns.get(ID_LOOKUP, ())
    if len(ids) != 1:
        raise _invalid_id_error(text)
    return ids[0]


def _read_reference(text: str, tenants: Collection[int] | None) -> Search | None:
    """Return the search for a text that points to jobs: ids, an admin URL or a log line."""
    if ids := _read_id_list(text):
        return Search({ID_LOOKUP: ids})
    if admin_url_match := _ADMIN_URL.search(text):
        return _read_url(admin_url_match, text, tenants)
    if logged_ids := _WORKER_LOG_LINE.findall(text):
        return Search({ID_LOOKUP: _parse_ids(logged_ids)})
    if celery_match := _CELERY_LOG_LINE.search(text):
        task_id = celery_match[1]
        return Search(terms=(Text(task_id),), phrase=Text(text))
    return None


def _find_mentioned_ids(text: str) -> tuple[int, ...]:
    """Return the ids that are written like ``job_id=17`` or ``#17`` anywhere in the text."""
    return _parse_ids([first or second for first, second in _MENTIONED_ID.findall(text)])


def _parse_ids(texts: list[str]) -> tuple[int, ...]:
    """Return the valid ids among the texts, without duplicates."""
    ids = []
    for text in texts:
        # A number that can't be an id may still be an argument or part of an error.
        with suppress(ParseError):
            ids.append(parse_id(text))
    return _limit_ids(ids)


def _read_id_list(text: str) -> tuple[int, ...]:
    """Return the ids if the text has nothing else, such as ``#1317`` or ``17, 18``."""
    if not _ID_LIST.fullmatch(text):
        return ()
    # Try one id first, because a list refuses "1,317" as ambiguous.
    with suppress(ParseError):
        return (parse_id(text),)
    with suppress(ParseError):
        return _limit_ids(parse_ids(text))
    return ()


def _limit_ids(ids: list[int]) -> tuple[int, ...]:
    if len(ids) > _IDS_AT_MOST:
        raise SearchError(_("The search is too long. Use fewer ids or terms."))
    return tuple(dict.fromkeys(ids))


def _read_url(url_match: re.Match[str], text: str, tenants: Collection[int] | None) -> Search:
    """Return the search for the job, batch or list that an admin URL shows."""
    model_name, object_id = url_match.groups()
    if object_id:
        column = "batch_id" if model_name == "jobbatch" else ID_LOOKUP
        return Search({column: _parse_value(column, object_id)})
    # The URL of a list: turn its filters and its search back into one search text.
    url = text[url_match.start() :].split(maxsplit=1)[0]
    query = parse_qs(urlsplit(url).query)
    filters = [f'{name}:"{value}"' for name in _PREFIX_COLUMNS for value in query.get(name, ())]
    search_text = " ".join([*filters, *query.get("q", ())]).replace("\x00", "")
    return _read_terms(search_text, mentioned_ids=(), tenants=tenants)


def _read_error(text: str) -> Error | None:
    """Return the error if the text is ``Class: message``, or a traceback that ends in one."""
    # In a traceback, the exception follows the last frame. Otherwise, it must start the text.
    _earlier_frames, frame_start, end = text.rpartition('File "')
    is_traceback = bool(frame_start)
    match = _EXCEPTION.search(end) if is_traceback else _EXCEPTION.match(end)
    # "Queue: email" looks like an exception, but is a prefix with its value.
    if match is None or (not is_traceback and match[1].lower() in _PREFIXES):
        return None
    # Without the module, because a traceback doesn't always print the one that is stored.
    return Error(end[match.start(1) :])


@dataclass(slots=True)
class _TermCollector:
    """Sorts the terms of a search text by kind, one at a time."""

    #: The tenants that ``tenant:`` may find by their name. None means all.
    tenants: Collection[int] | None
    #: The values of the prefixes that stand for a column, such as ``queue:email``.
    columns: dict[str, Any] = field(default_factory=dict)
    #: The terms whose prefix stands for no column, such as ``tag:x``.
    prefixed_terms: list[Term] = field(default_factory=list)
    #: The terms without a prefix: arguments, times and plain words.
    unprefixed_terms: list[Term] = field(default_factory=list)
    #: The same terms, as they were typed.
    unprefixed_texts: list[str] = field(default_factory=list)
    #: Only the plain words among them.
    words: list[str] = field(default_factory=list)
    #: Whether a term needs the permission to view payloads.
    needs_payloads: bool = False
    #: The message about a ``name:value`` whose name is no prefix. Empty if there is no such term.
    hint: str = ""

    def add(self, term: re.Match[str]) -> None:
        """Add a match of ``_TERM``, whose comment explains the groups."""
        value = next(term[group] for group in _VALUE_GROUPS if term[group] is not None)
        name = term["name"] or ""
        prefix = name.lower()
        looks_prefixed = term["sign"] == ":" and prefix in _PREFIXES and bool(value.strip())
        # A sentence such as "could not find key: x" has no prefix.
        is_in_sentence = bool(term["space"]) and len(self.words) > 1
        if looks_prefixed and not is_in_sentence:
            self._add_prefixed(prefix, value)
            return
        self.unprefixed_texts.append(term[0].strip())
        if name:
            self._add_argument(term, value)
        elif term["time"] and not self.words:
            self.unprefixed_terms.append(_read_time(value))
        elif value.strip():
            self.words.append(value)
            self.unprefixed_terms.append(Text(value))

    def _add_prefixed(self, prefix: str, value: str) -> None:
        """Add a term such as ``queue:email`` as a column's value, or ``tag:x`` as a condition."""
        if prefix in {"tag", "key"}:
            self.needs_payloads = True
        if prefix in _PREFIX_COLUMNS:
            column = _PREFIX_COLUMNS[prefix]
            parsed = _parse_value(column, value, self.tenants)
            if self.columns.setdefault(column, parsed) != parsed:
                raise SearchError(_("The filter has two different values for one field."))
        else:
            self.prefixed_terms.append(_PREFIX_TERMS[prefix](value))

    def _add_argument(self, term: re.Match[str], value: str) -> None:
        """Add a term such as ``order_id=7``."""
        name = term["name"]
        job_ids = _parse_ids([value]) if name.lower() in _ID_NAMES else ()
        if term["sign"] == ":":
            # The name may be a mistyped prefix. Say so if the search finds nothing.
            self.hint = _(
                "“%(text)s” is not a valid search. Use one of these prefixes: %(words)s"
            ) % {"text": term[0].strip(), "words": ", ".join(f"{prefix}:" for prefix in _PREFIXES)}
        elif not job_ids:
            self.needs_payloads = True
        self.unprefixed_terms.append(Argument(name, value, job_ids))

    def build_search(self, text: str) -> Search:
        """Return the search for the collected terms. ``text`` is the text that had them."""
        phrase = Text(" ".join(self.unprefixed_texts))
        if len(self.words) > _WORDS_AT_MOST:
            # A sentence: search for it as a whole, instead of for each word.
            return Search(
                self.columns,
                terms=(*self.prefixed_terms, phrase),
                needs_payloads="idempotency_key" in self.columns,
            )
        search = Search(
            self.columns,
            terms=(*self.prefixed_terms, *self.unprefixed_terms),
            needs_payloads=self.needs_payloads,
            hint=self.hint,
        )
        has_unknown_prefix = bool(self.hint)
        has_word_among_terms = bool(self.words) and len(self.unprefixed_terms) > 1
        if not self.prefixed_terms and (has_unknown_prefix or has_word_among_terms):
            # The text may be separate terms or one pasted text, so accept either.
            return replace(search, phrase=phrase)
        if text and not (search.columns or search.terms):
            # No term was recognized, so search for the text as it is.
            return Search(terms=(Text(text),))
        return search


def _read_terms(
    text: str, mentioned_ids: tuple[int, ...], tenants: Collection[int] | None
) -> Search:
    """Split a text into terms, and return their search."""
    collector = _TermCollector(tenants)
    position = 0
    while term := _TERM.match(text, position):
        collector.add(term)
        position = term.end()
    search = collector.build_search(text)
    if len(search.terms) > _TERMS_AT_MOST:
        raise SearchError(_("The search is too long. Use fewer ids or terms."))
    if ID_LOOKUP in collector.columns:
        return search
    return _with_search_by_id(search, collector.words, mentioned_ids)


def _with_search_by_id(search: Search, words: list[str], mentioned_ids: tuple[int, ...]) -> Search:
    """Add ``by_id``, the second search, in which the numbers in the text are job ids.

    ``words`` are the text's plain words, and ``mentioned_ids`` those written like ``job_id=17``.
    """
    numbers = [word for word in words if re.fullmatch(_NUMBER, word)]
    has_other_words = words != numbers
    has_unknown_prefix = bool(search.hint)
    if mentioned_ids and (has_other_words or has_unknown_prefix):
        # It is a message or log line about a job, and the rest of it need not match anything.
        return replace(search, by_id=Search(search.columns | {ID_LOOKUP: mentioned_ids}))
    ids = mentioned_ids or _parse_ids(numbers)
    if not ids:
        return search
    # In the second search, the numbers are ids, and the other terms must still match.
    number_terms: list[Term] = [Text(number) for number in numbers]
    other_terms = tuple(term for term in search.terms if term not in number_terms)
    return replace(search, by_id=Search(search.columns | {ID_LOOKUP: ids}, other_terms))


def _parse_value(column: str, text: str, tenants: Collection[int] | None = ()) -> Any:
    """Convert the text after a prefix to a value of its column, or raise SearchError."""
    if column == "tenant_id":
        try:
            return read_tenant(text, tenants)
        except ParseError as error:
            raise SearchError(error.translated) from None
    if column == "status":
        return read_status(text)
    if column == ID_LOOKUP:
        if ids := _read_id_list(text):
            return ids
        raise _invalid_id_error(text)
    if column == "batch_id":
        if re.fullmatch(r"#?-?[0-9]{1,19}", text) and (number := int(text.lstrip("#"))) in BIGINT:
            return number
        raise _invalid_id_error(text)
    return text


def _invalid_id_error(text: str) -> SearchError:
    return SearchError(_("“%(text)s” is not a valid id.") % {"text": text[:50]})


def read_status(text: str) -> str:
    """Return the stored status for a value or a label, or raise SearchError."""
    for status in JobStatus:
        if text.lower().replace("canceled", "cancelled") in {status.value, status.label.lower()}:
            return status.value
    labels = ", ".join(str(status.label) for status in JobStatus)
    raise SearchError(
        _("“%(text)s” is not a state. Use one of these: %(states)s")
        % {"text": text[:50], "states": labels}
    )


def _read_time(text: str) -> Time:
    """Return the term for the second, minute or day that the text names."""
    try:
        start = parse_datetime(text)
    except ParseError as error:
        raise SearchError(error.translated) from None
    if not is_storable(start):
        raise SearchError(_("“%(text)s” is not a valid search.") % {"text": text})
    clock = re.search(r"\d:\d\d(:\d\d)?", text)
    if clock is None:
        length = timedelta(days=1)
    else:
        has_seconds = clock[1] is not None
        length = timedelta(seconds=1) if has_seconds else timedelta(minutes=1)
    return Time(text, start.replace(microsecond=0), length)
