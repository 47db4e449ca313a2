"""Fixture of a second database, for projects whose jobs are not in the default one."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
from django.db import connections
from psycopg import conninfo as conninfos

from tests.fix_database import database


@pytest.fixture
def jobs_alias(
    tables: None,
    conninfo: str,
    settings: Any,
    monkeypatch: pytest.MonkeyPatch,
    django_db_blocker: Any,
) -> Iterator[str]:
    """Return a non-default alias that has the tables and is configured as the job database."""
    # Django blocks aliases that a test has not requested, and none can request this one.
    with database(conninfo, "jobs") as address, django_db_blocker.unblock():
        name = conninfos.conninfo_to_dict(address)["dbname"]
        configured = {**connections["default"].settings_dict, "NAME": name}
        monkeypatch.setitem(connections.settings, "jobs", configured)
        settings.PGJOBS = {"DATABASE": "jobs"}
        yield "jobs"
        connections["jobs"].close()
        del connections["jobs"]
