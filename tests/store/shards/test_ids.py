"""Each shard issues its own ids and fencing tokens."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.store.shards.ids import (
    FIRST_ID,
    advance_fence,
    find_known_ids,
    number_shard,
    read_shard_number,
)
from tests import factories
from tests.store.rows import add_batch

pytestmark = pytest.mark.django_db


def test_every_visible_id_ends_in_the_shard_number():
    assert read_shard_number(connection) is None

    number_shard(connection, 3)

    for name in (
        "jobs_id",
        "cron_schedules_id_seq",
        "enqueue_quotas_id_seq",
        "admin_audit_log_id_seq",
    ):
        assert factories.query_value(f"SELECT nextval('{name}')") == FIRST_ID + 3


def test_the_first_shard_continues_its_fencing_tokens():
    before = factories.next_token()

    number_shard(connection, 0)

    assert read_shard_number(connection) == 0
    assert factories.next_token() > before


def test_a_shard_advances_past_its_own_token():
    number_shard(connection, 3)
    token = factories.next_token() + 2**32

    advance_fence(connection, past_token=token)

    assert token < factories.next_token() < 4 << 56


def test_jobs_and_batches_are_found_among_impossible_ids():
    known = [factories.pending_job().id, factories.completed_job().id, add_batch()]

    assert sorted(find_known_ids(connection, [*known, FIRST_ID, 2**63, -(2**64)])) == known
