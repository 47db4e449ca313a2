"""Tasks with an email address in each message format, and the search for it."""

from __future__ import annotations

import zlib

import pytest
from django.db import connection
from kombu import serialization
from kombu.utils import json

from tests.celery.transport import tasks

EMAIL = "jane@example.com"
FORMATS = ["pickle gzip", "json", "json bzip2", "pickle", "yaml", "packed"]


def waiting():
    return tasks.keep.s(EMAIL).set(countdown=600)


def tables_with(text):
    found = []
    with connection.cursor() as cursor:
        for table in connection.introspection.table_names(cursor):
            cursor.execute(
                f"SELECT FROM {table} AS row WHERE row::text LIKE ANY (%s)",
                [[f"%{text}%", f"%{text.encode().hex()}%"]],
            )
            found += [table] * cursor.rowcount
    return found


@pytest.fixture(params=FORMATS)
def wire(request, app, monkeypatch):
    """Return the options for a serializer and a compression."""
    serialization.register(
        "packed",
        lambda value: zlib.compress(json.dumps(value).encode()),
        lambda data: json.loads(zlib.decompress(data)),
        "application/x-packed",
        "binary",
    )
    monkeypatch.setitem(app.conf, "accept_content", ["json", "pickle", "yaml", "packed"])
    yield dict(zip(("serializer", "compression"), request.param.split(), strict=False))
    serialization.unregister("packed")
