"""A tenant is erased on whichever shard has its jobs."""

from __future__ import annotations

import pytest
from django.core.management import CommandError, call_command

from tests.app.jobs import noop

from .conftest import ABROAD, AT_HOME


def test_a_shard_without_the_tenant_refuses_nothing(shards):
    with pytest.raises(CommandError, match="Nothing is stored"):
        call_command("pgjobs_erase", tenant=ABROAD)
    jobs = [noop.using(tenant=tenant).enqueue() for tenant in (AT_HOME, ABROAD)]

    call_command("pgjobs_erase", tenant=ABROAD)

    assert [job.status for job in jobs] == ["pending", "cancelled"]
