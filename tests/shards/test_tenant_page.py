"""A tenant's page in the admin, with shards."""

from __future__ import annotations

from tests.admin.conftest import url

from .conftest import ABROAD


def test_it_opens_on_the_shard_of_the_tenant(shards, admin_client):
    response = admin_client.get(url("tenantconfig", "tenant"), {"tenant": ABROAD})

    assert response.url.endswith("shard=eu")
