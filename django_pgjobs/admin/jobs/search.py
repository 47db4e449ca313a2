"""The job list's search syntax. It reads what people type or paste: ids, URLs, logs, errors.

``parse`` first looks for something that was pasted whole: a list of ids, an admin URL, a log line,
an error, or the text of an alert. Any other text is split into terms, of three kinds:

- A *prefixed* term, such as ``queue:email``, names what to search. Most prefixes stand for a
  column.
- An argument, such as ``order_id=88412``, is looked for in the payload.
- A plain word or a time is looked for in several places.

Some texts can be read in two ways: in ``timeout 123``, the number may be part of an error or a
job's id. The search then carries a second search, ``by_id``, and the list shows the jobs of both.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import timedelta
from typing import Any, Final
from urllib.parse import parse_qs, urlsplit

from django.db import models
from django.db.models import Q

from ...observability.typed_tenants import read_tenant
from ...parsing import ParseError, parse_datetime, parse_id
from ...states import JobStatus
from ...translation import gettext as _
from ..common.base import BIGINT, is_storable
from .search_terms import Argument, Error, ScheduleName, Tag, Term, Text, Time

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
_PREFIXES: Final = (
    *("id", "job", "queue", "tenant", "batch", "key", "fingerprint", "tag"),
    *("error", "text", "status", "group", "gate", "schedule"),
)
#: The prefixes that stand for no column, with the class of their condition.
_PREFIX_TERMS: Final[dict[str, Callable[[str], Term]]] = {
    "tag": Tag,
    "error": Error,
    "text": Text,
    "schedule": ScheduleName,
}
#: Other names for the prefixes, including the names of their columns.
_ALIASES: Final = {column: prefix for prefix, column in _PREFIX_COLUMNS.items()} | {
    "ids": "id",
    "job_id": "id",
    "pk": "id",
    "name": "job",
    "state": "status",
    "tags": "tag",
}

#: The prefixes that may also be followed by "=", as in a log line.
_LOG_PREFIXES: Final = frozenset({"id", "job", "queue", "tenant", "batch", "status"})

#: More words than this are a sentence, which is searched for as a whole.
_WORDS_AT_MOST: Final = 3
_TERMS_AT_MOST: Final = 20
_IDS_AT_MOST: Final = 1_000
_MAX_TEXT_LENGTH: Final = 10_000

#: Straightens curly quotes, and removes invisible characters that come with pasted text.
_TYPOGRAPHY: Final = str.maketrans("“”„\u2018\u2019", '"""\'\'', "\u200b\u200e\u200f\u2060\ufeff")
_NUMBER: Final = r"#?[0-9]{1,19}"
#: A number with thousands separators, such as ``1,317``.
_NUMBER_WITH_SEPARATORS: Final = r"#?[1-9][0-9]{0,2}(?:[,.'_ \xa0\u202f][0-9]{3})+"
#: Nothing but numbers, perhaps in brackets or after a word: ``job #17``, ``[17, 18]``.
_ID_LIST: Final = re.compile(
    r"[\[(\"']?(?:(?:jobs?[ _]?(?:ids?)?|ids?|pk)\s?[:#]?\s?)?"
    r"(#?[0-9][#0-9,;.'_\s]*)[\])\"':]?",
    re.I,
)
#: A prefix and one value without the colon, such as ``queue email``.
_WITHOUT_COLON: Final = re.compile(r"^(queue|tenant|batch|tag|status) (?=[^\s:=]\S*$)", re.I)
#: The URL of a job, a batch or their lists in the admin.
_ADMIN_URL: Final = re.compile(r"/django_pgjobs/(activejob|completedjob|jobbatch)/([0-9]{1,19})?")
#: The job's id in a line of a worker's log.
_LOG_LINE: Final = re.compile(
    r"\bid=([0-9]{1,19}) (?:name=\S+ (?:attempt|for_s|stuck)=|fence_token=)"
)
#: The task's id in a line of Celery's log, such as ``shop.tasks.mail[UUID]``.
_CELERY_LOG_LINE: Final = re.compile(r"\b[\w.]+\[([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})\]")
#: An id within other text, such as ``job_id=17`` or ``#17``.
_MENTION: Final = re.compile(
    r"(?:\bjob[ _]?id|\bjob|\bid|\bpk)[\"']?\s?[=:]?\s?[\"'#]?([0-9]{1,19})\b"
    r"|(?:#|Job: \S+ )([0-9]{1,19})\b",
    re.I,
)
#: An exception's class and its colon. The group leaves out the module.
_EXCEPTION: Final = re.compile(r"(?<!\S)(?:\w+\.)*([A-Z][A-Z0-9_]*[a-z]\w*): ")
#: The English texts of problems and alerts.
_DEAD_JOBS: Final = re.compile(r"\d\+? (\S+) jobs? (?:is|are) dead(?:: (\w+)(?:\.|$))?")
_JOBS_OF_NAME: Final = re.compile(r"\d\+? (\w+\.\S+) jobs? (?:is|are|has|have|keeps?) ")
_QUEUE: Final = re.compile(
    r"(?:Queue|(?:Jobs in|workers for) queue) '([^\s']+)' (?:is paused,|has no|have been|are )"
)
#: A date in one of the common formats, optionally with a time and a zone.
_TIME: Final = (
    r"(?:\d{4}-\d\d-\d\d|\d\d?\.\d\d?\.\d{4}|\d\d?/\d\d?/\d{4}"
    r"|[a-z]{3,9}\.? \d\d?, \d{4}|\d\d? [a-z]{3,9} \d{4}|today|yesterday)"
    r"(?:(?:T|,? )\d\d?:\d\d(?::\d\d(?:[.,]\d+)?)?(?: ?[ap]\.?m\b\.?)?"
    r"(?:Z| UTC| ?[+-]\d\d(?::?\d\d)?)?(?:\[[\w/+-]+\])?)?"
)
#: One term: an optional name with ":" or "=", and then a value. The value is quoted, wrapped as in
#: ``UUID('…')``, a list in brackets, a time, or a bare word.
_TERM: Final = re.compile(
    rf"""[\s,;{{}}]*
    (?:(?P<quote>["']?)(?P<name>[^\W\d][\w.]*)(?P=quote)\s*(?P<sign>==?|:(?!//))(?P<space>\s*))?
    (?:"(?P<double>[^"]*)"|'(?P<single>[^']*)'(?!\w)
      |(?:UUID|Decimal)\(['"](?P<wrapped>[^'"]*)['"]\)
      |\[(?P<items>[^\[\]]+)\]
      |(?P<time>(?-x:{_TIME}))(?![^\s,;}}])
      |(?P<bare>\S*[^\s,;}}]))[,;}}]*""",
    re.X | re.I,
)


class SearchError(Exception):
    """The search text is invalid. The message is shown to the user."""


@dataclass(frozen=True, slots=True)
class Search:
    """Parsed search text.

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
        return jobs.filter(condition, **self.columns)

    def describe(self) -> list[str]:
        """Return how each part of the text was understood."""
        columns = [
            f"{_ALIASES[name]}:{', '.join(map(str, value)) if name == ID_LOOKUP else value}"
            for name, value in self.columns.items()
        ]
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
    if ids := _read_ids(text):
        return Search({ID_LOOKUP: ids})
    if admin_url_match := _ADMIN_URL.search(text):
        return _read_url(admin_url_match, text, tenants)
    if logged_ids := _LOG_LINE.findall(text):
        return Search({ID_LOOKUP: _parse_ids(logged_ids)})
    if task := _CELERY_LOG_LINE.search(text):
        return Search(terms=(Text(task[1]),), phrase=Text(text))
    mentioned = _parse_ids([first or second for first, second in _MENTION.findall(text)])
    if error := _read_error(original_text.strip()):
        return Search(terms=(error,), by_id=Search({ID_LOOKUP: mentioned}) if mentioned else None)
    return _read_problem(text) or _read_terms(_WITHOUT_COLON.sub(r"\1:", text), mentioned, tenants)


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
        raise SearchError(_("“%(text)s” is not a valid id.") % {"text": text[:50]})
    return ids[0]


def _parse_ids(texts: list[str]) -> tuple[int, ...]:
    if len(texts) > _IDS_AT_MOST:
        raise SearchError(_("The search is too long. Use fewer ids or terms."))
    ids = []
    for text in texts:
        # A number that can't be an id may still be an argument or part of an error.
        with suppress(ParseError):
            ids.append(parse_id(text))
    return tuple(dict.fromkeys(ids))


def _read_ids(text: str) -> tuple[int, ...]:
    """Return the ids if the text has nothing else, such as ``job #1,317`` or ``17, 18``."""
    match = _ID_LIST.fullmatch(text)
    numbers = match[1].rstrip(",;. ") if match else ""
    parts = re.split(r"[,;\s]+", numbers)
    listed = parts if all(re.fullmatch(_NUMBER, part) for part in parts) else []
    if not re.fullmatch(_NUMBER_WITH_SEPARATORS, numbers):
        return _parse_ids(listed)
    # "101,102" and "17 123" can be one id or two, but nobody lists 1 and 317 as "1,317".
    have_same_length = len({len(part.lstrip("#")) for part in parts}) == 1
    as_one_id = re.sub(r"\D", "", numbers)
    if " " in numbers or have_same_length:
        return _parse_ids([as_one_id, *listed])
    return _parse_ids([as_one_id])


def _read_url(page: re.Match[str], text: str, tenants: Collection[int] | None) -> Search:
    """Return the search for the job, batch or list that an admin URL shows."""
    model_name, object_id = page.groups()
    if object_id:
        column = "batch_id" if model_name == "jobbatch" else ID_LOOKUP
        return Search({column: _parse_value(column, object_id)})
    # The URL of a list: turn its filters and its search back into one search text.
    url = text[page.start() :].split(maxsplit=1)[0]
    query = parse_qs(urlsplit(url).query)
    filters = [f'{name}:"{value}"' for name in _PREFIX_COLUMNS for value in query.get(name, ())]
    search_text = " ".join([*filters, *query.get("q", ())]).replace("\x00", "")
    return _read_terms(search_text, mentioned=(), tenants=tenants)


def _read_error(text: str) -> Error | None:
    """Return the error if the text is ``Class: message``, or a traceback that ends in one."""
    _frames, is_traceback, end = text.rpartition('File "')
    match = _EXCEPTION.search(end) if is_traceback else _EXCEPTION.match(end)
    # "Queue: email" looks like an exception, but is a prefix with its value.
    if match is None or (not is_traceback and _canonical_prefix(match[1]) in _PREFIXES):
        return None
    # Without the module, because a traceback doesn't always print the one that is stored.
    return Error(end[match.start(1) :])


def _read_problem(text: str) -> Search | None:
    """Return the search for the jobs that the text of a problem or an alert is about."""
    if dead := _DEAD_JOBS.search(text):
        job_name, error_class = dead.groups()
        columns = {"job_name": job_name, "status": JobStatus.DEAD.value}
        return Search(columns, terms=(Error(error_class),) if error_class else ())
    for column, pattern in (("job_name", _JOBS_OF_NAME), ("queue_name", _QUEUE)):
        if match := pattern.search(text):
            return Search({column: match[1]})
    return None


def _canonical_prefix(name: str) -> str:
    return _ALIASES.get(name.lower(), name.lower())


@dataclass(slots=True)
class _TermCollector:
    """The parts of a search text that have been read so far."""

    tenants: Collection[int] | None
    columns: dict[str, Any] = field(default_factory=dict)
    #: The terms without a prefix: arguments, times and plain words.
    terms: list[Term] = field(default_factory=list)
    #: The terms whose prefix stands for no column, such as ``tag:x``.
    prefixed: list[Term] = field(default_factory=list)
    #: Each of ``terms`` as it was typed.
    typed_terms: list[str] = field(default_factory=list)
    #: The plain words among ``terms``.
    words: list[str] = field(default_factory=list)
    #: Whether a term needs the permission to view payloads.
    needs_payloads: bool = False
    #: The message about a ``name:value`` whose name is no prefix. Empty if there is no such term.
    hint: str = ""

    def add(self, term: re.Match[str]) -> None:
        """Add a match of ``_TERM``."""
        kinds = ("double", "single", "wrapped", "items", "time", "bare")
        value = next(term[kind] for kind in kinds if term[kind] is not None)
        name = term["name"] or ""
        text = term[0].strip()
        prefix = _canonical_prefix(name)
        # In a sentence, "the key: …" is no prefix. In JSON, "name": is an argument.
        is_prose = term["quote"] or (term["space"] and len(self.words) > 1)
        if term["sign"] == ":" and prefix in _PREFIXES and value.strip() and not is_prose:
            self._add_prefixed(prefix, value)
            return
        self.typed_terms.append(text)
        if name:
            self._add_argument(term, value)
        elif term["time"] and not self.words:
            self.terms.append(_read_time(value))
        elif value.strip():
            self.words.append(value)
            self.terms.append(Text(value))

    def _add_prefixed(self, prefix: str, value: str) -> None:
        """Add a term such as ``queue:email`` as a column's value, or ``tag:x`` as a condition."""
        if prefix in {"tag", "key"}:
            self.needs_payloads = True
        if prefix in _PREFIX_COLUMNS:
            parsed = _parse_value(_PREFIX_COLUMNS[prefix], value, self.tenants)
            if self.columns.setdefault(_PREFIX_COLUMNS[prefix], parsed) != parsed:
                raise SearchError(_("The filter has two different values for one field."))
        else:
            self.prefixed.append(_PREFIX_TERMS[prefix](value))

    def _add_argument(self, term: re.Match[str], value: str) -> None:
        """Add a term such as ``order_id=7``. A name like ``queue`` may also mean that column."""
        name = term["name"]
        column_prefix = _canonical_prefix(name)
        column = None
        if column_prefix in _LOG_PREFIXES:
            with suppress(SearchError):
                column = (
                    _PREFIX_COLUMNS[column_prefix],
                    _parse_value(_PREFIX_COLUMNS[column_prefix], value),
                )
        # The name may be a mistyped prefix. Say so if the search finds nothing.
        if term["sign"] == ":":
            self.hint = _(
                "“%(text)s” is not a valid search. Use one of these prefixes: %(words)s"
            ) % {"text": term[0].strip(), "words": ", ".join(f"{prefix}:" for prefix in _PREFIXES)}
        elif column is None:
            self.needs_payloads = True
        values = [value]
        if term["items"]:
            values = [element.strip(" \"'") for element in value.split(",")]
        self.terms += [Argument(name, element, column) for element in values]


def _read_terms(text: str, mentioned: tuple[int, ...], tenants: Collection[int] | None) -> Search:
    """Split a text into terms, and return their search.

    ``mentioned`` has the job ids that ``_MENTION`` has found in the text.
    """
    collected = _TermCollector(tenants)
    position = 0
    while term := _TERM.match(text, position):
        collected.add(term)
        position = term.end()
    columns = collected.columns
    terms = tuple(collected.terms)
    words = collected.words
    prefixed_terms = tuple(collected.prefixed)
    unprefixed_text = Text(" ".join(collected.typed_terms))
    search = Search(
        columns,
        prefixed_terms + terms,
        needs_payloads=collected.needs_payloads,
        hint=collected.hint,
    )
    has_unknown_prefix = bool(collected.hint)
    has_word_among_terms = bool(words) and len(terms) > 1
    if len(words) > _WORDS_AT_MOST:
        # A sentence: search for it as a whole, instead of for each word.
        search = Search(
            columns,
            (*prefixed_terms, unprefixed_text),
            needs_payloads="idempotency_key" in columns,
        )
    elif not prefixed_terms and (has_unknown_prefix or has_word_among_terms):
        # The text may be separate terms or one pasted text, so accept either.
        search = replace(search, phrase=unprefixed_text)
    elif text and not (columns or search.terms):
        # No term was recognized, so search for the text as it is.
        search = Search(terms=(Text(text),))
    if len(search.terms) > _TERMS_AT_MOST:
        raise SearchError(_("The search is too long. Use fewer ids or terms."))
    return search if ID_LOOKUP in columns else _with_ids(search, words, mentioned)


def _with_ids(search: Search, words: list[str], mentioned: tuple[int, ...]) -> Search:
    """Add ``by_id``, the second search, in which the numbers in the text are job ids.

    ``words`` are the text's plain words, and ``mentioned`` the ids written like ``job_id=17``.
    """
    numbers = [word for word in words if re.fullmatch(_NUMBER, word)]
    if mentioned and (words != numbers or search.hint):
        # The text has a word that isn't a number, or an unknown prefix. So it is a message or log
        # line about a job, and the rest of it need not match anything.
        return replace(search, by_id=Search(search.columns | {ID_LOOKUP: mentioned}))
    if not (ids := mentioned or _parse_ids(numbers)):
        return search
    # In the second search, the numbers are ids, and the other terms must still match.
    as_text: list[Term] = [Text(number) for number in numbers]
    rest = tuple(term for term in search.terms if term not in as_text)
    return replace(search, by_id=Search(search.columns | {ID_LOOKUP: ids}, rest))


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
        if ids := _read_ids(text):
            return ids
    elif column == "batch_id":
        if re.fullmatch(r"#?-?[0-9]{1,19}", text) and (number := int(text.lstrip("#"))) in BIGINT:
            return number
    else:
        return text
    raise SearchError(_("“%(text)s” is not a valid id.") % {"text": text[:50]})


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
