"""Our scripts and stylesheets have a nonce wherever those of Django's admin have one."""

from __future__ import annotations

import re
from copy import deepcopy

import django
import pytest

PAGES = [
    "/admin/",
    *(f"/admin/django_pgjobs/{page}" for page in ("", "activejob/", "auditentry/")),
]


def nonces_in(response):
    """Return the nonce of each script and stylesheet, which is empty where it has none."""
    tags = re.findall(r'<(?:script|link rel="stylesheet")[^>]*>', response.text)
    assert any("/pgjobs/" in tag for tag in tags)
    return {"".join(re.findall(r'nonce="(.*?)"', tag)) for tag in tags}


@pytest.mark.skipif(django.VERSION < (6, 0), reason="Django has no Content Security Policy.")
def test_every_tag_has_the_nonce_that_djangos_own_have(viewer, settings):
    from django.utils.csp import CSP

    templates = deepcopy(settings.TEMPLATES)
    templates[0]["OPTIONS"]["context_processors"].append("django.template.context_processors.csp")
    settings.TEMPLATES = templates
    settings.MIDDLEWARE = [
        *settings.MIDDLEWARE,
        "django.middleware.csp.ContentSecurityPolicyMiddleware",
    ]
    settings.SECURE_CSP = {"default-src": [CSP.NONCE]}

    for page in PAGES:
        (nonce,) = nonces_in(viewer.get(page))
        assert bool(nonce) is (django.VERSION >= (6, 1))


def test_a_site_without_a_policy_has_no_nonces(viewer):
    for page in PAGES:
        assert nonces_in(viewer.get(page)) == {""}
