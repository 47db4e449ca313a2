"""The random values of a page: the nonce of its Content Security Policy, and its forms' token."""

from __future__ import annotations

from secrets import token_hex
from typing import Final

import django
from django.http import HttpRequest
from django.utils.html import format_html
from django.utils.safestring import SafeString

#: The field by which ``repeats`` recognizes a form that is posted again.
TOKEN_FIELD: Final = "pgjobs_token"  # noqa: S105

_CSRF_INPUT: Final = '<input type="hidden" name="csrfmiddlewaretoken"'

#: Before Django 6.1, the admin uses no nonces. Using one there would add it to the site's policy,
#: and browsers would then ignore the policy's 'unsafe-inline'.
_ADMIN_HAS_NONCES: Final = django.VERSION >= (6, 1)

if _ADMIN_HAS_NONCES:
    from django.middleware.csp import get_nonce


def nonce_attribute(request: HttpRequest) -> str:
    """Return the ``nonce`` attribute after a space, or nothing if Django's own tags have none."""
    nonce = get_nonce(request) if _ADMIN_HAS_NONCES else None
    return "" if nonce is None else format_html(' nonce="{}"', nonce)


def with_form_tokens(html: str) -> SafeString:
    """Add a new token to the POST forms in rendered HTML, and keep browsers from refilling them.

    After Back or a reload, they restore fields by position, so a tick could move to another row.
    """
    html = html.replace('<input type="checkbox"', '<input autocomplete="off" type="checkbox"')
    field = f'<input type="hidden" name="{TOKEN_FIELD}" value="{token_hex()}" autocomplete="off">'
    return SafeString(html.replace(_CSRF_INPUT, field + _CSRF_INPUT))
