"""The number of connections that a worker needs."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
from django.db import connections

from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.pools import PROCESSES
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.monitoring.database import live_checks
from django_pgjobs.store.monitoring.server import ConnectionLimit
from django_pgjobs.worker.options import connections_needed
from django_pgjobs.worker.startup_checks import explain_shortage
from django_pgjobs.worker.worker import Worker
from tests.worker.registries import declaring, options


@pytest.mark.parametrize(
    ("options", "declared", "maintains", "needed"),
    [
        (options(), declaring(), False, 4 + 7),
        (options(), Registry(), True, 5 + 7),
        (options(LISTEN=False), declaring(), False, 4 + 7),
        (options(ASYNC_THREADS=5), declaring(is_async=True), False, 4 + 7 + 5),
        (options(), declaring(pool=PROCESSES), False, 4 + 7 + 3),
        (options(PROCESSES), declaring(), False, 4 + 7 + 3),
    ],
    ids=["threads", "maintenance", "polling", "event loop", "processes", "default pool"],
)
def test_a_worker_needs_its_own_connections_and_one_per_slot(options, declared, maintains, needed):
    assert connections_needed(options, declared, maintains=maintains) == needed


@pytest.mark.parametrize(
    ("chosen", "size", "spare", "is_enough"),
    [
        ({}, 13, 0, True),
        ({}, 14, 0, True),
        ({}, 15, 1, True),
        ({}, 16, 1, True),
        ({}, 17, 3, True),
        ({"CONCURRENCY": 10}, 10, 0, False),
        ({"CONCURRENCY": 10}, 13, 0, True),
        ({"CONCURRENCY": 10, "ASYNC_THREADS": 4}, 13, 0, False),
        ({"CONCURRENCY": 10}, 14, 0, True),
    ],
)
def test_the_doctor_and_the_worker_agree_on_a_pool_size(
    settings, monkeypatch, *, chosen, size, spare, is_enough
):
    settings.PGJOBS = chosen
    jobs = declaring(is_async=True)
    monkeypatch.setattr(live_checks, "registry", jobs)
    monkeypatch.setitem(connections.settings["default"]["OPTIONS"], "pool", {"max_size": size})
    wanted = replace(
        options(), concurrency=10, settings=get_settings(), is_concurrency_default=not chosen
    )
    worker = Worker(wanted, jobs)._options

    assert worker.count_spare_threads(jobs) == spare
    assert (worker.count_threads(jobs) <= size) is is_enough
    assert bool(live_checks._check_pools(get_settings()).findings) is not is_enough


def test_the_guides_pool_has_room_for_every_thread():
    worker = replace(
        options(), concurrency=10, settings=get_settings(), is_concurrency_default=True
    )
    guide = (Path(__file__).parents[2] / "docs/operate/databases.md").read_text()

    assert f'"max_size": {worker.count_threads(declaring(is_async=True))}' in guide


def test_enough_connections_cause_no_warning():
    assert explain_shortage(10, [ConnectionLimit("server", 97, 87)]) == []


def test_too_few_connections_cause_a_warning():
    limits = [ConnectionLimit("role", 20, 0), ConnectionLimit("server", 97, 88)]

    (warning,) = explain_shortage(10, limits)

    assert all(value in warning for value in ("10", "max_connections", "97", "88"))


def test_the_number_of_processes_comes_from_the_option_or_else_the_setting():
    given = options(PROCESS_CONCURRENCY=77)

    assert given.sizes[PROCESSES] == 3
    assert replace(given, process_concurrency=None).sizes[PROCESSES] == 77


@pytest.mark.parametrize(("steals", "others"), [(False, []), (True, ["default"])])
def test_a_worker_connects_to_other_shards_only_if_it_steals(steals, others):
    assert replace(options(), shards=["eu"], steals=steals).shards_to_steal_from == others


def test_a_listener_with_its_own_alias_needs_a_connection():
    given = options(LISTEN_DATABASE="default")

    assert connections_needed(given, declaring(), maintains=False) == 5 + 7
