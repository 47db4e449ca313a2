"""The lines of an erasure's list are judged by what they select on all shards together."""

from __future__ import annotations

from io import StringIO

import pytest
from django.core.management import CommandError, call_command

from tests.app.jobs import collect

from .conftest import ABROAD, AT_HOME


def test_one_unlisted_address_on_each_shard_stops_the_erasure(shards, monkeypatch):
    jobs = [
        collect.using(tenant=tenant).enqueue(to=f"{tenant}@example.com", body="Dear subscriber")
        for tenant in (AT_HOME, ABROAD)
    ]
    monkeypatch.setattr("sys.stdin", StringIO("Subscriber\nann@example.com"))

    with pytest.raises(CommandError, match="Line 1"):
        call_command("pgjobs_erase", "--text=-")

    assert [job.status for job in jobs] == ["pending", "pending"]
