"""Sequences that are behind the rows are advanced, and no others."""

from __future__ import annotations

import pytest
from django.db import connections

from django_pgjobs.maintenance.sequences import SequenceKeeper
from django_pgjobs.store.maintenance.restores import advance_sequence, advance_sequences
from django_pgjobs.store.shards.ids import FIRST_ID, advance_fence, number_shard
from tests import factories

# ALTER SEQUENCE makes all later changes of a sequence part of the transaction.
pytestmark = pytest.mark.django_db


def next_value(name):
    return factories.query_value(f"SELECT nextval('{name}')")


@pytest.fixture
def shard():
    number_shard(connections["default"], 3)


def test_a_healthy_database_is_left_alone(shard):
    factories.running_job()
    factories.dead_job()
    factories.CronScheduleFactory()

    assert advance_sequences(connections["default"]) == []


def test_a_sequence_is_never_set_back(shard):
    before = next_value("jobs_id")

    advance_sequence(connections["default"], "jobs_id", past=5)

    assert next_value("jobs_id") == before + 100


def test_ids_of_a_shard_keep_its_number(shard):
    factories.completed_job(id=FIRST_ID + 12_345)

    assert SequenceKeeper().run_once(connections["default"], batch_size=1).touched == ["jobs_id"]

    job_id = next_value("jobs_id")
    assert (job_id > FIRST_ID + 12_345, job_id % 100) == (True, 3)


def test_a_shard_gets_its_ids_and_tokens_back_after_a_reset(shard):
    # Django resets a sequence to the highest id, which may have come from another shard.
    factories.query_value(f"SELECT setval('enqueue_quotas_id_seq', {FIRST_ID + 4})")
    factories.query_value("SELECT setval('jobs_fence', 1)")

    assert sorted(advance_sequences(connections["default"])) == [
        "enqueue_quotas_id_seq",
        "jobs_fence",
    ]

    assert next_value("jobs_fence") >> 40 == 3
    assert next_value("enqueue_quotas_id_seq") % 100 == 3


def test_tokens_of_jobs_that_came_from_another_shard_do_not_count(shard):
    token = 4 << 56
    factories.completed_job(fence_token=token)

    advance_fence(connections["default"], past_token=token)

    assert advance_sequences(connections["default"]) == []
    assert next_value("jobs_fence") >> 40 == 3
