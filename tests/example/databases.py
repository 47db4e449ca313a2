"""A separate database for the example shop."""

from __future__ import annotations

import os
from urllib.parse import urlsplit

import psycopg
import pytest


@pytest.fixture
def database():
    """A database that nobody else uses."""
    url = urlsplit(os.environ["DATABASE_URL"])
    name = f"serve_{os.getpid()}"
    with psycopg.connect(url._replace(path="/postgres").geturl(), autocommit=True) as connection:
        connection.execute(f"CREATE DATABASE {name}")
        yield url._replace(path=f"/{name}").geturl()
        connection.execute(f"DROP DATABASE {name} WITH (FORCE)")
