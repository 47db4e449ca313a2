"""Real workers on two and four PostgreSQL servers: turns, caps, stealing, outages and a move."""

from __future__ import annotations

import json
import os
import signal
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from itertools import accumulate
from typing import Any

import psycopg
import pytest
from django.db import connections

from django_pgjobs import enqueue_many
from django_pgjobs.models import ActiveJob, CompletedJob, TenantConfig
from django_pgjobs.shards import ask_each, shard_of
from tests.acceptance.jobs import count_async, gated, quick, quick_apart
from tests.fixtures.database import empty_tables
from tests.fixtures.workers import Processes, wait_until
from tests.invariants import check_invariants
from tools.postgres import PostgresServer

from .conftest import ROUTERS, alias_for, make_shard

pytestmark = pytest.mark.exhaustive

#: Long enough that no lease expires on a busy machine, so each job starts once.
PATIENT = {"LEASE_DURATION": 60}


@dataclass
class Site:
    """Shards "s0", "s1" and so on. Tenants 1 to 9 live on the first, 10 to 19 on the second."""

    servers: dict[str, PostgresServer]
    addresses: dict[str, str]
    processes: Processes
    settings: Any

    def place(self, moved: dict[int, int]) -> None:
        """Route tenants to shards, in this process and in those started from now on."""
        homes = {tenant: tenant // 10 for tenant in range(40)} | moved
        shards = {
            alias: {"NUMBER": number, "TENANTS": [one for one in homes if homes[one] == number]}
            for number, alias in enumerate(self.servers)
        }
        self.settings.PGJOBS = {"DATABASE": "s0", "SHARDS": shards}
        self.processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps(self.settings.PGJOBS)

    def started(self) -> list[int]:
        """Return the jobs in the order in which their handlers started."""
        return [event.job_id for event in self.processes.events("start")]

    def check_completed(self, ids: list[int]) -> None:
        """Wait for all jobs to finish, and assert that each completed on exactly one server."""
        wait_until(lambda: not any(ask_each(ActiveJob.objects.exists).values()), "all have ended")
        rows = ask_each(lambda: list(CompletedJob.objects.values_list("pk", "status")))
        ended = [row for part in rows.values() for row in part]
        assert sorted(ended) == [(job_id, "completed") for job_id in sorted(ids)]
        for address in self.addresses.values():
            with psycopg.connect(address, autocommit=True) as connection:
                assert check_invariants(connection, ledger=False, quiet=True) == []


@pytest.fixture(scope="module", params=[2, pytest.param(4, marks=pytest.mark.exhaustive)])
def servers(request, django_db_setup, django_db_blocker):
    with ExitStack() as stack:
        servers, addresses = {}, {}
        for number in range(request.param):
            alias = f"s{number}"
            servers[alias] = stack.enter_context(
                PostgresServer.ephemeral(settings={"fsync": False})
            )
            addresses[alias] = servers[alias].url()
            with django_db_blocker.unblock():
                make_shard(addresses[alias], alias, number)
        yield servers, addresses


@pytest.fixture
def site(servers, processes, settings, django_db_blocker):
    site = Site(*servers, processes, settings)
    with ExitStack() as stack:
        stack.enter_context(django_db_blocker.unblock())
        for alias, address in site.addresses.items():
            site.servers[alias].start()
            empty_tables(address)
            stack.enter_context(alias_for(alias, address))
        settings.DATABASE_ROUTERS = ROUTERS
        processes.environment["PGJOBS_TEST_SHARD_URLS"] = json.dumps(site.addresses)
        site.place({})
        yield site


def enqueue(request, count, **arguments):
    return [job.id for job in enqueue_many(request.prepare(**arguments) for _ in range(count))]


def most_at_a_time(site, ids):
    events = [event for event in site.processes.events() if event.job_id in ids]
    return max(accumulate(1 if event.name == "start" else -1 for event in events))


@pytest.mark.slow
def test_one_worker_serves_all_with_fairness_and_caps_on_each(site):
    heavy, light, capped = {}, {}, {}
    for number, alias in enumerate(site.servers):
        first = 10 * number + 1
        TenantConfig.objects.using(alias).create(tenant_id=first + 2, max_concurrent_jobs=1)
        heavy[alias] = enqueue(quick.using(tenant=first), 600)
        light[alias] = enqueue(quick.using(tenant=first + 1), 5)
        capped[alias] = enqueue(quick.using(tenant=first + 2), 20)
    ids = [one for kind in (heavy, light, capped) for part in kind.values() for one in part]
    others = [job.using(tenant=15).enqueue().id for job in (quick_apart, count_async)]

    worker = site.processes.start(
        "pgjobs_worker", "--concurrency=3", "--until-empty", durations=PATIENT
    )

    assert worker.wait() == 0
    site.check_completed(ids + others)
    order = site.started()
    assert len(order) == len(set(order))
    assert most_at_a_time(site, set(ids)) <= 3
    for alias in site.servers:
        assert order.index(light[alias][-1]) < order.index(heavy[alias][-1])
        assert most_at_a_time(site, capped[alias]) == 1


def test_a_worker_takes_jobs_of_other_shards_only_if_it_may_steal(site):
    own, other = enqueue(quick.using(tenant=1), 3), enqueue(quick.using(tenant=11), 3)

    assert site.processes.start("pgjobs_worker", "--shard=s0", "--until-empty").wait() == 0
    assert set(site.started()) == set(own)

    site.processes.worker("--shard=s0", "--steal")
    site.check_completed(own + other)


def test_other_shards_continue_while_a_server_is_down_and_its_jobs_wait(site, tmp_path):
    gate = tmp_path / "gate"
    caught = enqueue(gated.using(tenant=11), 4, gate=str(gate))
    worker = site.processes.worker("--concurrency=2")
    wait_until(lambda: len(site.started()) >= 2, "jobs of that server have all places")

    connections["s1"].close()
    site.servers["s1"].stop("immediate")
    gate.touch()
    # This takes longer than a lease.
    site.processes.maintenance()
    others = enqueue(quick.using(tenant=1), 20)

    wait_until(lambda: not ActiveJob.objects.exists(), "the jobs of another server end")
    site.servers["s1"].start()
    site.check_completed(caught + others)
    worker.send(signal.SIGTERM)
    assert worker.wait() == 0


def test_other_shards_continue_while_a_server_hangs(site, tmp_path):
    gate = tmp_path / "gate"
    caught = enqueue(gated.using(tenant=11), 4, gate=str(gate))
    site.processes.worker("--concurrency=2", "--maintain")
    wait_until(lambda: len(site.started()) >= 2, "jobs of that server have all places")

    with suspended(site.servers["s1"]):
        gate.touch()
        others = enqueue(quick.using(tenant=1), 20)
        wait_until(lambda: not ActiveJob.objects.exists(), "the jobs of another server end")

    site.check_completed(caught + others)


@contextmanager
def suspended(server):
    """Suspend all processes of a server: its connections stay open, but nothing responds."""
    with ExitStack() as stack:
        with psycopg.connect(server.url()) as connection:
            os.kill(server.pid, signal.SIGSTOP)
            stack.callback(os.kill, server.pid, signal.SIGCONT)
            others = "SELECT pid FROM pg_stat_activity WHERE pid <> pg_backend_pid()"
            pids = connection.execute(others).fetchall()
        for (pid,) in pids:
            os.kill(pid, signal.SIGSTOP)
            stack.callback(os.kill, pid, signal.SIGCONT)
        yield


@pytest.mark.slow
def test_a_tenant_is_moved_under_load_and_keeps_its_order(site):
    groups = {f"account {number}": [] for number in range(5)}
    others = []

    def load():
        for group, ids in groups.items():
            ids.extend(enqueue(quick.using(tenant=11, group=group), int(len(ids) < 150)))
        others.extend(
            quick.using(tenant=10 * number + 2).enqueue().id for number in range(len(site.servers))
        )

    def command(*options):
        mover = site.processes.start("pgjobs_move_tenant", "11", "--from=s1", "--to=s0", *options)
        wait_until(lambda: load() or mover.popen.poll() is not None, "the command ends")
        assert mover.wait() == 0

    for _ in range(2):
        site.processes.worker("--maintain", durations=PATIENT)
    command("--hold")
    held = quick.using(tenant=11, group="account 0").enqueue().id
    site.place({11: 0})
    groups["account 0"] += [held, quick.using(tenant=11, group="account 0").enqueue().id]
    command()

    site.check_completed([*others, *(one for ids in groups.values() for one in ids)])
    order = site.started()
    assert len(order) == len(set(order))
    assert (held % 100, shard_of(held)) == (1, "s0")
    for ids in groups.values():
        assert [one for one in order if one in ids] == ids
