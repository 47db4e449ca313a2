"""URLs of our admin pages, in the admin site that is serving the request."""

from __future__ import annotations

from typing import Any

from django.contrib.admin.utils import quote
from django.http import HttpRequest
from django.urls import reverse
from django.utils.http import urlencode


def admin_url(
    request: HttpRequest, model: str | None, page: str = "changelist", *args: Any, **query: Any
) -> str:
    """Return the URL of an admin page.

    Args:
        request: Identifies the admin site, since a project can have several.
        model: The lowercase model name.
        page: ``changelist``, ``change``, or the name of an extra page.
        *args: The object's primary key.
        **query: Query parameters. None and empty values are left out.

    Raises:
        NoReverseMatch: The admin site has no such page.
    """
    # The admin treats "_" plus two hex digits in a key as an escape, as in the queue "sms_25".
    url = _reverse(request, f"django_pgjobs_{model}_{page}", *map(quote, args))
    given = {name: value for name, value in query.items() if value not in {None, ""}}
    return f"{url}?{urlencode(given)}" if given else url


def url_of_overview(request: HttpRequest) -> str:
    """Return the URL of the overview."""
    return _reverse(request, "app_list", "django_pgjobs")


def _reverse(request: HttpRequest, name: str, *args: Any) -> str:
    match = request.resolver_match
    return reverse(f"admin:{name}", args=args, current_app=match.namespace if match else None)


def id_in(text: str) -> int | None:
    """Parse an id from a URL. Return None unless it's digits that fit in a bigint."""
    # Check the length first: int() raises an error for thousands of digits.
    is_number = text.isdecimal() and len(text) <= len(str(2**63))
    return int(text) if is_number and int(text) < 2**63 else None
