"""The pages of limits show a tenant's key, and say if no job is using a typed key."""

from __future__ import annotations

import pytest
from django.contrib.messages import get_messages
from django.utils.html import strip_tags
from django.utils.http import urlencode

from django_pgjobs import Limit, tenant_number
from django_pgjobs.models.internal import LimitOverride
from django_pgjobs.operations import change_limit
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.admin.conftest import VIEW_ALL, url
from tests.admin.costs import cost_of

pytestmark = pytest.mark.django_db

HASH = tenant_number("acme")


def declare_call(declare, **scope):
    @declare(limits=Limit("api", per_day=5, **scope))
    def call(host: str = ""): ...

    change_limit("api", per_period=None)
    return call


def block(tenant, **fields):
    for gate in (f"limit api/tenant {tenant}", f"group {tenant}/orders"):
        factories.ActiveJobFactory(status="blocked", held_by=gate, tenant_id=tenant, **fields)


def messages_of(response):
    return " ".join(map(str, get_messages(response.wsgi_request)))


@pytest.mark.parametrize("is_trusted", [True, False])
def test_a_string_tenant_is_shown_to_those_who_may_view_payloads(declare, client_of, is_trusted):
    declare_call(declare, per_tenant=True)
    block(HASH, meta={"tenant_key": "text:acme"})
    client = client_of(*VIEW_ALL, "change_limit", *["view_payload"] * is_trusted)
    query = "?" + urlencode({"name": "api", "key": f"tenant {HASH}"})
    override = url("limit", "override") + query
    pages = [url("limit"), url("limit", "change", "api"), override, url("limit", "resume") + query]

    texts = [strip_tags(client.get(path).text) for path in pages]
    texts.append(messages_of(client.post(override, {"concurrency": 0})))

    for text in texts:
        assert ("tenant acme" in text, str(HASH) in text) == (is_trusted, not is_trusted), text


@pytest.mark.parametrize(("tenant", "lookups"), [(HASH, 1), (7, 0)])
def test_keys_cost_one_query_and_integer_tenants_none(declare, viewer, tenant, lookups):
    declare_call(declare, per_tenant=True)
    block(tenant)

    statements = cost_of(viewer, url("limit")).statements

    assert sum("'tenant_key'" in text for text, _time in statements) == lookups


@pytest.mark.parametrize("host", ["exmaple.com", "example.co", "example.com", "blocked.com"])
def test_a_pause_says_if_no_job_is_using_its_key(declare, client_of, host):
    declare_call(declare, by="host").enqueue("example.com")
    run_jobs()
    factories.ActiveJobFactory(status="blocked", held_by='limit api/"blocked.com"')
    manager = client_of("view_limit", "change_limit")

    form = {"arg-host": host, "concurrency": 0}
    response = manager.post(f"{url('limit', 'override')}?name=api", form)

    assert LimitOverride.objects.get().gate == f'limit api/"{host}"'
    is_used = host in {"example.com", "blocked.com"}
    assert ("No job is using" in messages_of(response)) is not is_used
