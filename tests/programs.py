"""Programs that some tests need. Where one is missing they are skipped, but in CI they fail."""

from __future__ import annotations

import os
import shutil
from pathlib import Path
from typing import NoReturn

import psycopg
import pytest

from tools.postgres_binaries import find_binaries


def require_program(*names: str) -> str:
    """Return the path of the first of several alternative programs that is installed."""
    path = next(filter(None, map(shutil.which, names)), None)
    if path is None:
        _skip_unless_in_ci(f"There is none of {', '.join(names)}.")
    return path


def require_client(connection: psycopg.Connection, name: str) -> Path:
    """Return the path of pg_dump or psql in the version of a connection's server."""
    path = find_binaries(str(connection.info.server_version // 10_000)) / name
    if not path.exists():
        _skip_unless_in_ci(f"This build of PostgreSQL has no {name}.")
    return path


def _skip_unless_in_ci(reason: str) -> NoReturn:
    if "CI" in os.environ:
        pytest.fail(reason)
    pytest.skip(reason)
