"""The Content Security Policy nonce for the scripts and stylesheets of our admin pages."""

from __future__ import annotations

from typing import Final

import django
from django.http import HttpRequest
from django.utils.html import format_html

#: Before Django 6.1, the admin uses no nonces. Using one there would add it to the site's policy,
#: and browsers would then ignore the policy's 'unsafe-inline'.
_ADMIN_HAS_NONCES: Final = django.VERSION >= (6, 1)

if _ADMIN_HAS_NONCES:
    from django.middleware.csp import get_nonce


def nonce_attribute(request: HttpRequest) -> str:
    """Return the ``nonce`` attribute after a space, or nothing if Django's own tags have none."""
    nonce = get_nonce(request) if _ADMIN_HAS_NONCES else None
    return "" if nonce is None else format_html(' nonce="{}"', nonce)
