"""Addresses of our admin pages, in the admin site that shows the request."""

from __future__ import annotations

from typing import Any

from django.contrib.admin.utils import quote
from django.http import HttpRequest
from django.urls import reverse
from django.utils.http import urlencode


def address_of(
    request: HttpRequest, model: str | None, page: str = "changelist", *args: Any, **query: Any
) -> str:
    """Return the address of a page, such as that of all dead jobs.

    Args:
        request: tells the admin site, of which a project may have several.
        model: name of the model in lower case.
        page: ``changelist``, ``change``, or the name of a further page.
        *args: the key of the row.
        **query: parameters; those that are None or empty are left out.

    Raises:
        NoReverseMatch: the site has no such page.
    """
    # The admin takes "_" and two digits in a key for an escape, as in a queue "sms_25".
    address = _reverse(request, f"django_pgjobs_{model}_{page}", *map(quote, args))
    given = {name: value for name, value in query.items() if value not in {None, ""}}
    return f"{address}?{urlencode(given)}" if given else address


def overview_address(request: HttpRequest) -> str:
    """Return the address of the overview."""
    return _reverse(request, "app_list", "django_pgjobs")


def _reverse(request: HttpRequest, name: str, *args: Any) -> str:
    match = request.resolver_match
    return reverse(f"admin:{name}", args=args, current_app=match.namespace if match else None)


def id_in(text: str) -> int | None:
    """Parse an id from a URL; return None unless it is a bigint without a sign."""
    # Python refuses to convert thousands of digits.
    is_number = text.isdecimal() and len(text) <= len(str(2**63))
    return int(text) if is_number and int(text) < 2**63 else None
