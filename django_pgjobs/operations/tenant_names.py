"""Names of tenants, from the project's model or function in ``PGJOBS["TENANT_NAMES"]``.

If the project identifies a tenant by a string or a UUID, its id is a *hashed id*: a large number
that means nothing to a reader. Texts show the tenant's name in its place.
"""

from __future__ import annotations

import logging
import re
import unicodedata
from collections.abc import Callable, Collection, Iterable
from contextlib import ExitStack
from time import monotonic
from typing import Any, Final, TypeVar
from uuid import UUID

from django.db import DatabaseError, connections, transaction
from django.utils.text import Truncator

from ..conf import get_connection, get_settings, get_shards
from ..definitions.tenancy.model import find_keys, find_name_source, is_hashed, is_model, read_keys
from ..models import ActiveJob, CronSchedule, Quota, TenantConfig
from ..parsing.errors import ParseError, gettext_noop
from ..parsing.tenants import UUID_TEXT, may_be_hash, parse_tenant, with_stored_key
from ..shards import ask_each
from ..store.connections.outages import close_if_broken

logger = logging.getLogger("django_pgjobs")

T = TypeVar("T")

#: The most tenants whose names one request compares with a search.
SEARCHED_AT_MOST: Final = 10_000

#: The most jobs that are read to find tenants.
_READ_AT_MOST: Final = 100_000

#: Tenants per statement on the history, where each costs an index lookup in every partition.
_TENANTS_PER_STATEMENT: Final = 125

_BIGINT: Final = range(-(2**63), 2**63)
#: Matches an id or a UUID as a person may type it, such as ``42``, ``#42`` or ``tenant:42``.
_ID: Final = re.compile(rf"(?:(?:tenant|customer)[:= ] *)?#?(-?[0-9]{{1,19}}|{UUID_TEXT})", re.I)
#: Matches a number that is long enough to be a hashed id, unless it follows ``--tenant``, or is
#: part of a word, a filter or a job's number.
_HASH: Final = re.compile(r"(?<!--tenant )(?<![\w=:#])[1-9][0-9]{12,18}\b")
_ID_AFTER_TENANT: Final = re.compile(r"\btenant[ :]([0-9]{1,19})\b")

#: Straightens apostrophes and quotation marks, and drops combining accents.
_PLAIN_CHARACTERS: Final = str.maketrans(
    dict.fromkeys("\u2018\u2019\u201a\u02bc\u00b4`", "'")
    | dict.fromkeys("“”„", '"')
    | dict.fromkeys(map(chr, range(0x300, 0x370)), "")
)


class AmbiguousName(ParseError):
    """Several tenants have the name."""


def find_tenant_id(text: str) -> int | None:
    """Return the id in a text such as ``42``, ``tenant:42``, ``customer 42`` or a UUID."""
    match = _ID.fullmatch(text)
    if match is None:
        return None
    tenant = parse_tenant(match[1])
    return tenant if tenant in _BIGINT else None


def parse_id_or_name(text: str, among: Collection[int] | None = None) -> int:
    """Read an id, a UUID or a whole name, or raise ParseError. ``among`` limits the names."""
    try:
        if (tenant := parse_tenant(text)) in _BIGINT:
            return tenant
        raise ParseError(gettext_noop("%(value)s is too large for a tenant id."), text)
    except ParseError:
        if not any(map(str.isalpha, text)):
            raise
    # The text may be a name. Names can only be read by id, so first list the possible ids.
    ids = _list_tenant_ids() if among is None else among
    if not (ids and get_settings().tenant_names) or len(ids) > SEARCHED_AT_MOST:
        problem = gettext_noop("%(value)s is not an id or a UUID, and names can't be looked up.")
        raise ParseError(problem, text)
    matches = [
        pk
        for pk, name in read_tenant_names(ids).items()
        if _normalized_words(name) == _normalized_words(text)
    ]
    if len(matches) > 1:
        problem = gettext_noop("Several tenants are named %(value)s. Use one of the ids %(ids)s.")
        raise AmbiguousName(problem, text, ids=_format_ids(matches[:10]))
    if not matches:
        raise ParseError(gettext_noop("No tenant is named %(value)s. Use its id or UUID."), text)
    return matches[0]


def _format_ids(ids: list[int]) -> str:
    """List tenants as a person can type them: by UUID if that is known, and otherwise by id."""

    def read(source: Any) -> dict[int, Any]:
        if is_model(source):
            return find_keys(source, ids, now=monotonic())
        return read_stored_uuids(ids, get_connection().alias)

    keys = _ask_project(read) or {}
    return ", ".join(str(keys[pk] if isinstance(keys.get(pk), UUID) else pk) for pk in ids)


def read_stored_uuids(ids: Iterable[int], alias: str) -> dict[int, UUID]:
    """Return the UUIDs that a shard's jobs and schedules have. It works before ``migrate``."""
    from ..store.monitoring.tenant_keys import search_tenant_keys  # noqa: PLC0415

    hashed = sorted(set(filter(may_be_hash, ids)))
    if not hashed:
        return {}
    try:
        with transaction.atomic(using=alias):
            rows = search_tenant_keys(connections[alias], hashed, most=SEARCHED_AT_MOST)
    except DatabaseError:
        return {}
    tenants = (with_stored_key(row.tenant_id, row.stored) for row in rows)
    keys = ((int(tenant), getattr(tenant, "key", None)) for tenant in tenants)
    return {tenant: key for tenant, key in keys if isinstance(key, UUID)}


def _list_tenant_ids() -> set[int]:
    """Return the ids in the project's tenant model, or else those in the rows of all shards."""
    after = _BIGINT.start
    # One more than can be searched, so that the caller can tell that there are too many.
    limit = SEARCHED_AT_MOST + 1
    if (ids := read_model_tenant_ids(after, limit)) is not None:
        return ids
    ids_by_shard = _ask_project(
        lambda _: ask_each(lambda: read_known_tenant_ids(after, limit), get_shards())
    )
    return set[int]().union(*(ids_by_shard or {}).values())


def search_tenants_by_name(tenant_ids: Iterable[int], text: str) -> list[int]:
    """Return the tenants whose names contain every word of ``text``, ignoring case and accents."""
    words = _normalized_words(text)
    names = (
        (pk, " ".join(_normalized_words(name)))
        for pk, name in read_tenant_names(tenant_ids).items()
    )
    return sorted(pk for pk, name in names if all(word in name for word in words))


def _normalized_words(text: str) -> list[str]:
    return unicodedata.normalize("NFD", text.casefold()).translate(_PLAIN_CHARACTERS).split()


def format_tenant(tenant: int, names: dict[int, str] | None = None) -> str:
    """Return how a tenant is shown: its name and id. A hash is shown only if there is no name."""
    names = read_tenant_names([tenant]) if names is None else names
    one_line = " ".join(names.get(tenant, "").split())
    name = Truncator(one_line).chars(80)
    if not name:
        return str(tenant)
    return name if may_be_hash(abs(tenant)) else f"{name} ({tenant})"


def replace_hashed_ids(text: str, names: dict[int, str]) -> str:
    """Replace hashed ids in a text, such as a gate's name, but not in a command to be copied."""

    def label(number: re.Match[str]) -> str:
        return format_tenant(int(number[0]), names)

    return _HASH.sub(label, text)


def find_hashed_ids(texts: Iterable[str]) -> set[int]:
    """Return the hashed ids that follow the word "tenant". Any other number may be a job's id."""
    numbers = {int(number) for text in texts for number in _ID_AFTER_TENANT.findall(text)}
    return {number for number in numbers if may_be_hash(number) and number in _BIGINT}


def read_tenant_names(tenant_ids: Iterable[int], *, timeout: str = "") -> dict[int, str]:
    """Return the tenants' names, with one call to the project's function for the whole page."""
    ids = sorted(set(tenant_ids) - {0})
    if not ids:
        return {}

    def read(source: Any) -> dict[int, str]:
        by_tenant = _read_tenant_rows(source, ids) if is_model(source) else dict(source(ids))
        return {tenant: str(by_tenant[tenant]) for tenant in ids if by_tenant.get(tenant)}

    def read_timed(source: Any) -> dict[int, str] | None:
        # The admin imports this module at startup, which must stay fast.
        from ..store.monitoring.server import read_with_timeout  # noqa: PLC0415

        return read_with_timeout(
            get_connection(), lambda: read(source), timeout=timeout, may_scan=True
        )

    return _ask_project(read_timed if timeout else read) or {}


def _read_tenant_rows(model: Any, ids: list[int]) -> dict[int, Any]:
    keys = find_keys(model, ids, now=monotonic())
    rows = model._default_manager.in_bulk(list(keys.values()))
    return {tenant: rows.get(key) for tenant, key in keys.items()}


def read_model_tenant_ids(after: int, limit: int) -> set[int] | None:
    """Return the next ids of the project's tenant model, or None if it names no model."""

    def read(source: Any) -> set[int] | None:
        if not is_model(source):
            return None
        if is_hashed(source):
            return set(sorted(pk for pk in read_keys(source) if pk > after)[:limit])
        rows = source._default_manager.filter(pk__gt=after).exclude(pk=0).order_by("pk")
        return set(map(int, rows.values_list("pk", flat=True)[:limit]))

    return _ask_project(read)


def read_known_tenant_ids(after: int, limit: int) -> set[int]:
    """Return at least the next ``limit`` tenants with jobs, schedules or settings on a shard."""
    from ..store.monitoring.lists import list_past_tenants  # noqa: PLC0415

    ids = read_active_tenant_ids()
    for model in (TenantConfig, CronSchedule, Quota):
        rows = model.objects.filter(tenant_id__gt=after).exclude(tenant_id=0).order_by("tenant_id")
        ids.update(rows.values_list("tenant_id", flat=True).distinct()[:limit])
    for _start in range(0, limit, _TENANTS_PER_STATEMENT):
        past = list_past_tenants(get_connection(), after=after, limit=_TENANTS_PER_STATEMENT)
        ids.update(past)
        if len(past) < _TENANTS_PER_STATEMENT:
            break
        after = past[-1]
    return ids


def read_active_tenant_ids() -> set[int]:
    """Return the tenants of the newest unfinished jobs. No index starts with the tenant."""
    newest = ActiveJob.objects.order_by("-pk").values_list("tenant_id", flat=True)
    return set(newest[:_READ_AT_MOST])


def _ask_project(read: Callable[[Any], T]) -> T | None:
    """Call ``read`` with the project's model or function. None if there is none, or it fails."""
    path = get_settings().tenant_names
    if path is None:
        return None
    try:
        with ExitStack() as stack:
            for connection in connections.all():
                if connection.in_atomic_block:
                    # With ATOMIC_REQUESTS, a database error would abort the request's transaction.
                    stack.enter_context(transaction.atomic(using=connection.alias))
                elif connection.connection is None:
                    # Close it afterward: the alert thread never would, even once it is broken.
                    stack.callback(connection.close)
            return read(find_name_source(path))
    except Exception:
        # The admin is needed most when the project is broken, so it must keep working.
        logger.exception("PGJOBS['TENANT_NAMES'] failed. Showing tenant ids instead of names.")
        # The caller sees no error, so it has no reason to reconnect.
        for connection in connections.all(initialized_only=True):
            if connection.errors_occurred:
                close_if_broken(connection)
        return None
