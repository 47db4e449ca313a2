"""Pytest plugin that starts one PostgreSQL for a run, before pytest-django reads the settings.

``DATABASE_URL`` names a server to use instead. ``PGJOBS_TEST_PG_VERSION`` asks for a version.
The workers of pytest-xdist inherit ``DATABASE_URL``; each has its own database in that server.
"""

from __future__ import annotations

import os
from collections.abc import Generator
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import urlsplit

import psycopg
import pytest

from tools.postgres import PostgresServer
from tools.postgres_binaries import DEFAULT_VERSION

# The data doesn't need to survive a machine crash. Only a test's own snapshots may hold back
# the xmin horizon that it checks.
SETTINGS = {"fsync": False, "full_page_writes": False, "autovacuum": False}

#: Its ``sitecustomize`` makes Python start and exit faster.
STARTUP = Path(__file__).with_name("startup")


# A wrapper runs before all other hooks, including pytest-django's.
@pytest.hookimpl(wrapper=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> Generator[None]:
    """Start the server; stop it when pytest ends, however it ends."""
    environment = pytest.MonkeyPatch()
    environment.setenv("PYTHONPATH", str(STARTUP), prepend=os.pathsep)
    early_config.add_cleanup(environment.undo)
    if not os.environ.get("DATABASE_URL"):
        resources = ExitStack()
        early_config.add_cleanup(resources.close)
        version = os.environ.get("PGJOBS_TEST_PG_VERSION") or DEFAULT_VERSION
        server = PostgresServer.ephemeral(version=version, settings=SETTINGS)
        environment.setenv("DATABASE_URL", resources.enter_context(server).url("pgjobs"))
    return (yield)


def pytest_report_header() -> str:
    """Return the version of the server, for the header of the report."""
    with psycopg.connect(_maintenance_url(), connect_timeout=10) as connection:
        return f"database: PostgreSQL {connection.info.parameter_status('server_version')}"


def _maintenance_url() -> str:
    """Return the URL of a database that every server has. The test database may not exist yet."""
    return urlsplit(os.environ["DATABASE_URL"])._replace(path="/postgres").geturl()
