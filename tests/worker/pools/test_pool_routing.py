"""Which pool runs a job."""

from __future__ import annotations

import pytest

from django_pgjobs.definitions.registry import Registry
from django_pgjobs.states import SUSPECT_AFTER
from django_pgjobs.worker.pools.pool import Routing, list_needed_pools
from tests.worker.attempts import chunked, plain
from tests.worker.child_jobs import command
from tests.worker.registries import coroutine, registry_of

POOLS = ("threads", "processes", "async")


@pytest.mark.parametrize(
    ("function", "options", "default", "pool"),
    [
        (plain, {}, "processes", "processes"),
        (plain, {"pool": "threads"}, "processes", "threads"),
        (coroutine, {}, "processes", "async"),
        (coroutine, {"pool": "threads"}, "threads", "threads"),
        (chunked, {"chunk": 2}, "processes", "threads"),
    ],
)
def test_a_job_runs_in_its_declared_pool_or_one_that_suits_it(function, options, default, pool):
    registry = registry_of(function, **options)

    assert Routing(registry, default, POOLS).pool_of(function.__name__) == pool
    assert list_needed_pools(registry, default) == {"threads", pool}


@pytest.mark.parametrize(
    ("losses", "pools", "pool"),
    [
        (SUSPECT_AFTER - 1, POOLS, "async"),
        (SUSPECT_AFTER, POOLS, "processes"),
        (SUSPECT_AFTER, ["threads"], "threads"),
    ],
)
def test_a_suspect_runs_in_a_process_if_the_worker_has_any(losses, pools, pool):
    routing = Routing(registry_of(coroutine), "threads", pools)

    assert routing.pool_of("coroutine", losses=losses) == pool


@pytest.mark.parametrize(("queue", "expected"), [(None, "usual"), ("mail", "mail")])
def test_a_queue_has_the_pools_of_its_jobs(queue, expected):
    routing = Routing(registry_of(plain, coroutine, queue=queue), "threads", POOLS)

    assert set(routing.pools_of_queues("usual")) == {(expected, "threads"), (expected, "async")}


@pytest.mark.parametrize(("default", "pools"), [("threads", {"processes"}), ("processes", set())])
def test_processes_are_occasional_if_only_commands_use_them(default, pools):
    assert Routing(registry_of(plain, command), default, POOLS).command_only_pools() == pools


def test_an_unknown_job_is_requeued_by_a_thread_and_needs_no_process():
    routing = Routing(Registry(), "processes", POOLS)

    assert (routing.pool_of("unknown"), routing.command_only_pools()) == ("threads", set())
