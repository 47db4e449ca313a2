"""The claimers of a worker's shards take turns filling the free slots in its pools."""

from __future__ import annotations

from django_pgjobs.worker.capacity import TURN_TIMEOUT, ShardRoundRobin


def room():
    return True


def test_claimers_take_turns_in_round_robin_order():
    turns = ShardRoundRobin(clock=lambda: 0)
    assert [turns.take(shard, room) for shard in "abc"] == [True, False, False]

    turns.end("a", wants_more=True)

    assert [turns.take(shard, room) for shard in "acb"] == [False, False, True]


def test_a_shard_to_steal_from_waits_until_the_workers_own_shard_is_empty():
    turns = ShardRoundRobin(last=["other"], clock=lambda: 0)
    assert turns.take("own", room)
    assert not turns.take("other", room)

    turns.end("own", wants_more=True)
    assert not turns.take("other", room)

    turns.end("own", wants_more=False)
    assert turns.take("other", room)
    assert not turns.take("own", room)


def test_a_claimer_whose_pool_is_full_does_not_block_others():
    turns = ShardRoundRobin(clock=lambda: 0)

    assert not turns.take("a", lambda: False)
    assert turns.take("b", room)


def test_a_claim_that_hangs_loses_its_turn():
    turns = ShardRoundRobin(clock=iter([0, TURN_TIMEOUT / 2, TURN_TIMEOUT]).__next__)

    assert [turns.take(shard, room) for shard in "abb"] == [True, False, True]
