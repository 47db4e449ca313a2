"""What a call raises and says while a shard is down."""

from __future__ import annotations

import pytest

from django_pgjobs import operations
from django_pgjobs.exceptions import ShardUnavailable
from django_pgjobs.models import CronSchedule

from .conftest import AT_HOME, down
from .jobs import hourly, where

pytestmark = pytest.mark.usefixtures("shards")


def test_a_refused_change_of_a_schedule_claims_no_success():
    operations.put_schedule(where, name="old", cron="@hourly")

    with down("eu"):
        with pytest.raises(ShardUnavailable, match="'eu'") as put:
            operations.put_schedule(where, name="new", cron="@hourly")
        with pytest.raises(ShardUnavailable, match="'eu'") as deleted:
            operations.delete_schedule("old")

    assert put.value.answers == deleted.value.answers == {}
    assert "succeeded" not in f"{put.value} {deleted.value}"
    assert CronSchedule.objects.get().name == "old"


def test_an_operation_that_is_partly_done_says_where():
    with down("eu"), pytest.raises(ShardUnavailable, match="succeeded on home"):
        operations.pause("default")


def test_finding_no_job_needs_every_shard():
    job = hourly.enqueue()

    with down("eu"):
        assert hourly.find().id == job.id
        with pytest.raises(ShardUnavailable, match="'eu'"):
            hourly.using(tenant=AT_HOME).find()
