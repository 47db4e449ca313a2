"""Read a tenant that a person has typed: its id, its UUID, its name or its key.

A tenant's *key* is the string by which the project identifies it, and its id is then a hash of
that string. Any text has a hash, so text counts as a key only if that tenant is *known*: the
project's model has it, or it has jobs or settings. Otherwise a typo would select no job and report
success. ``text:acme`` is accepted without that check.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from django.db import OperationalError

from ..conf import get_shards
from ..definitions.registry import registry
from ..definitions.tenancy.arguments import hashes_digits
from ..exceptions import ShardUnavailable
from ..models import CompletedJob, CronSchedule, Quota, TenantConfig
from ..parsing.errors import ParseError, gettext_noop
from ..parsing.tenants import hash_text_key
from ..shards import ask_each
from .tenant_names import (
    AmbiguousName,
    parse_id_or_name,
    read_active_tenant_ids,
    read_model_tenant_ids,
)

TEXT_PREFIX: Final = "text:"


def read_tenant(text: str, among: Collection[int] | None = None) -> int:
    """Return a tenant's id, or raise ParseError.

    If ``among`` is given, only the tenants with those ids are found by name, or count as known.
    """
    try:
        tenant = parse_id_or_name(text, among)
    except AmbiguousName:
        raise
    except ParseError as error:
        return _read_key(text, among, error)
    if _is_key_rather_than_id(text, tenant, among):
        problem = gettext_noop(
            "%(value)s is read as an id, but only a tenant with that string is known. Write "
            "text:%(key)s for the string, or #%(id)s for the id."
        )
        raise ParseError(problem, text, key=text, id=tenant)
    return tenant


def find_tenant_by_key(text: str, among: Collection[int] | None) -> int | None:
    """Return the known tenant whose key is ``text``, for a search."""
    if not text or (text.isdecimal() and not any(map(hashes_digits, registry))):
        # Most projects have no keys that are digits, and are spared the queries.
        return None
    tenant = hash_text_key(text)
    return tenant if _is_known(tenant, among) else None


def _read_key(text: str, among: Collection[int] | None, error: ParseError) -> int:
    """Read text that is neither an id nor a name. ``error`` says why it isn't."""
    key = text.removeprefix(TEXT_PREFIX)
    if not key:
        raise error
    tenant = hash_text_key(key)
    has_prefix = key != text
    if has_prefix or _is_known(tenant, among):
        return tenant
    if not any(map(str.isalpha, text)):
        # It was probably meant as a number, so don't suggest a key.
        raise error
    problem = gettext_noop(
        "%(cause)s No tenant with that key was found. To use the key anyway, put text: before it."
    )
    raise ParseError(problem, cause=error) from None


def _is_key_rather_than_id(text: str, number: int, among: Collection[int] | None) -> bool:
    """Return whether digits are the key of a known tenant, and the id of none."""
    if not text.isdecimal() or number == 0:
        return False
    return find_tenant_by_key(text, among) is not None and not _is_known(number, among)


def _is_known(tenant: int, among: Collection[int] | None) -> bool:
    """Return whether a tenant is in ``among`` or, without that, exists in the project."""
    tenant_id = int(tenant)
    if among is not None:
        return tenant_id in among
    if read_model_tenant_ids(after=tenant_id - 1, limit=1) == {tenant_id}:
        return True
    try:
        return any(ask_each(lambda: _has_rows(tenant_id), get_shards()).values())
    except ShardUnavailable as error:
        return any(error.answers.values())
    except OperationalError:
        # A command is still parsing its options, where an outage would end in a traceback.
        return False


def _has_rows(tenant_id: int) -> bool:
    for model in (TenantConfig, CronSchedule, Quota, CompletedJob):
        if model.objects.filter(tenant_id=tenant_id).exists():
            return True
    return tenant_id in read_active_tenant_ids()
