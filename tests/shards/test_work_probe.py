"""The maintenance of a shard notices that shard's work, without being a superuser."""

from __future__ import annotations

import pytest

from django_pgjobs.shards import on_shard
from tests.maintenance.ticks import each_case, is_noticed, sql, ticking

pytestmark = pytest.mark.exhaustive


@each_case
def test_work_is_noticed_within_a_tick(shards, case):
    # A built-in role without any other privilege.
    role = "pg_database_owner"
    with on_shard("eu"), ticking() as ticks:
        for kind in ("TABLES", "SEQUENCES"):
            sql(f"GRANT ALL ON ALL {kind} IN SCHEMA public TO {role}")
        ticks.session.connection.execute(f"SET ROLE {role}")

        assert ticks.session.alias == "eu"
        assert is_noticed(ticks, case)
