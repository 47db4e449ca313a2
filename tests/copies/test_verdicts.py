"""Which changes make a database a copy. test_servers.py makes them on real servers."""

from __future__ import annotations

from dataclasses import replace

import pytest

from django_pgjobs.store.copies.origin import Origin, Sighting, is_copy

PRODUCTION = Sighting("7", "shop", ["shop@db:5432"], ["key"])
RECORDED = {"addresses": ["shop@db:5432", "shop@pooler:6432"], "keys": ["old key", "key"]}
NOTHING = {"addresses": [], "keys": []}

HOST = {"addresses": ["shop@staging:5432"]}
LOGIN = {"addresses": ["shop.staging@pooler:6432"]}
KEY = {"keys": ["other key"]}
CLUSTER = {"cluster_id": "8"}
NAME = {"database_name": "shop_copy"}

#: What the row has, whether the storage is the same, what has changed, and the verdict.
CASES = {
    "restart": (RECORDED, True, {}, False),
    "failover": (RECORDED, True, HOST, False),
    "replaced key": (RECORDED, True, KEY, False),
    "failover during a rotation": (RECORDED, True, HOST | {"keys": ["key", "new key"]}, False),
    "worker without a key": (RECORDED, True, HOST | {"keys": []}, False),
    "pg_upgrade or blue/green": (RECORDED, True, CLUSTER | HOST, False),
    "rename": (RECORDED, True, NAME, False),
    "restore in place": (RECORDED, False, {}, False),
    "restore with a new key": (RECORDED, False, KEY, False),
    "restore through the pooler": (RECORDED, False, {"addresses": ["shop@pooler:6432"]}, False),
    "snapshot for staging": (RECORDED, True, HOST | KEY, True),
    "branch behind the same pooler": (RECORDED, True, LOGIN | KEY, True),
    "dump on a server from the same image": (RECORDED, False, HOST, True),
    "dump in another project of the same pooler": (RECORDED, False, LOGIN, True),
    "dump on a laptop with the same address and key": (RECORDED, False, CLUSTER, True),
    "dump under another name": (RECORDED, False, NAME, True),
    "nothing recorded, snapshot": (NOTHING, True, HOST | KEY, False),
    "nothing recorded, restore": (NOTHING, False, HOST | KEY, False),
    "nothing recorded, dump on another server": (NOTHING, False, CLUSTER, True),
    "no key recorded, snapshot": (RECORDED | {"keys": []}, True, HOST | KEY, False),
}


@pytest.mark.parametrize("case", CASES)
def test_only_what_no_ordinary_operation_explains_is_a_copy(case):
    recorded, has_same_storage, changes, verdict = CASES[case]
    origin = Origin("7", "shop", has_same_storage=has_same_storage, **recorded)

    assert is_copy(origin, replace(PRODUCTION, **changes)) == verdict
