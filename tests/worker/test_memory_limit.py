"""Default pool sizes follow the memory of the container or the machine."""

from __future__ import annotations

import logging
import os
import signal
from dataclasses import replace

import pytest
from celery import Celery
from django.core.management import call_command
from django.core.signals import request_started
from django.db import connections

from django_pgjobs import embedded
from django_pgjobs.celery.running.lifecycle import CeleryExtension
from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.management import worker_process
from django_pgjobs.management.commands import pgjobs_worker
from django_pgjobs.worker import options as worker_options
from django_pgjobs.worker.options import available_memory
from django_pgjobs.worker.worker import Worker
from tests.factories import pending_job
from tests.monitoring.backlogs import ago, problems_of
from tests.worker.job_mix import mixed_registry, new_worker
from tests.worker.stepped import options_of, stepped_worker

__all__ = ["new_worker", "stepped_worker"]

MB = 2**20
USUAL = {"threads": 10, "async": 100, "processes": 8, "commands": 8}
SMALL = {"threads": 3, "async": 30, "processes": 2, "commands": 2}


@pytest.mark.parametrize(
    ("membership", "files", "megabytes"),
    [
        ("0::/", {"memory.max": 512 * MB}, 512),
        ("0::/", {"memory.max": "max"}, 4096),
        ("0::/", {"memory.max": 8192 * MB}, 4096),
        ("0::/pod/app", {"pod/memory.max": 300 * MB, "pod/app/memory.max": 900 * MB}, 300),
        ("5:memory:/docker/1\n4:cpu:/a", {"memory/memory.limit_in_bytes": 512 * MB}, 512),
        ("5:memory:/", {"memory/memory.limit_in_bytes": 2**63 - 4096}, 4096),
        ("nonsense", {}, 4096),
        (None, {}, 4096),
    ],
)
def test_the_lowest_limit_counts(tmp_path, monkeypatch, membership, files, megabytes):
    monkeypatch.setattr(os, "sysconf", {"SC_PHYS_PAGES": MB, "SC_PAGE_SIZE": 4096}.get)
    paths = {tmp_path / "sys/fs/cgroup" / name: text for name, text in files.items()}
    if membership:
        paths[tmp_path / "proc/self/cgroup"] = membership
    for path, text in paths.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"{text}\n", encoding="ascii")

    assert available_memory(tmp_path) == megabytes * MB


def test_a_system_may_not_tell_its_memory(tmp_path, monkeypatch):
    monkeypatch.delattr(os, "sysconf")

    assert available_memory(tmp_path) is None


@pytest.fixture
def machine(monkeypatch, settings):
    """Return a function that moves the site to a machine with eight CPUs and this much memory."""

    def machine(megabytes, **chosen):
        monkeypatch.setattr(os, "sched_getaffinity", lambda pid: range(8), raising=False)
        monkeypatch.setattr(worker_options, "available_memory", lambda: megabytes * MB)
        settings.PGJOBS = {"FOLLOW_MEMORY_LIMIT": True} | chosen

    return machine


@pytest.fixture
def options_for(monkeypatch):
    """Return a function that gives the options of each worker that these flags would start."""

    def options_for(*flags):
        found = []

        def supervise(count, options, **kwargs):
            found.append(worker_process.decode_options(worker_process._encode_options(options)))

        monkeypatch.setattr(pgjobs_worker, "run_worker", lambda one, **kwargs: found.append(one))
        monkeypatch.setattr(pgjobs_worker, "supervise", supervise)
        call_command("pgjobs_worker", *flags)
        return found[0]

    return options_for


@pytest.mark.parametrize(
    ("megabytes", "flags", "sizes", "spare"),
    [
        (128, [], {"threads": 1, "async": 10, "processes": 1, "commands": 1}, 1),
        (512, [], SMALL, 1),
        (1599, [], {"threads": 9, "async": 90, "processes": 5, "commands": 5}, 1),
        (1600, [], USUAL, 3),
        (2048, ["--processes=4"], SMALL, 1),
        (8192, ["--processes=4"], USUAL, 3),
    ],
)
def test_default_sizes_fit_each_workers_share(  # noqa: PLR0917
    machine, options_for, megabytes, flags, sizes, spare
):
    machine(megabytes)
    options = options_for(*flags)

    assert options.sizes == sizes
    assert options.count_threads(Registry()) == sizes["threads"] + spare
    assert get_settings().concurrency == 10


@pytest.mark.parametrize(
    ("chosen", "flags", "sizes"),
    [
        ({"FOLLOW_MEMORY_LIMIT": False}, [], USUAL),
        ({"CONCURRENCY": 10}, [], SMALL | {"threads": 10}),
        ({}, ["--concurrency=10"], SMALL | {"threads": 10}),
        ({"ASYNC_CONCURRENCY": 100}, [], SMALL | {"async": 100}),
        ({}, ["--async-concurrency=100"], SMALL | {"async": 100}),
        ({"PROCESS_CONCURRENCY": 8}, [], {"threads": 3, "async": 30, "processes": 8}),
        ({}, ["--process-concurrency=8"], {"threads": 3, "async": 30, "processes": 8}),
        ({"CONCURRENCY": None, "ASYNC_CONCURRENCY": " "}, [], SMALL),
    ],
)
def test_a_chosen_size_wins(machine, options_for, chosen, flags, sizes):
    machine(512, **chosen)

    assert options_for(*flags).sizes == sizes


def test_memory_never_makes_a_pool_larger(machine, options_for, monkeypatch):
    machine(1024)
    monkeypatch.setattr(os, "sched_getaffinity", lambda pid: [0])

    assert options_for().sizes["processes"] == 1


@pytest.mark.parametrize(
    ("pool", "wanted", "name", "size"),
    [
        ("threads", 10, "threads", 10),
        ("gevent", 10, "threads", 10),
        ("gevent", 1000, "threads", 3),
        ("prefork", 8, "processes", 8),
    ],
)
def test_a_size_in_celerys_settings_wins(  # noqa: PLR0917
    machine, options_for, pool, wanted, name, size
):
    machine(512)
    app = Celery(set_as_current=False, fixups=[])
    app.conf.update(worker_pool=pool, worker_concurrency=wanted)

    assert CeleryExtension(app).adapt(options_for()).sizes[name] == size


@pytest.mark.parametrize(("size", "spare"), [(3, 0), (4, 1)])
def test_a_spare_thread_needs_a_pooled_connection(machine, options_for, monkeypatch, size, spare):
    machine(512)
    options = options_for()
    monkeypatch.setitem(connections.settings["default"]["OPTIONS"], "pool", {"max_size": size})

    assert options.count_spare_threads(Registry()) == spare


@pytest.mark.parametrize(
    ("megabytes", "web_processes", "given", "size"),
    [
        (512, "", {}, 2),
        (256, "", {}, 1),
        (512, "2", {}, 1),
        (512, "auto", {}, 2),
        (256, "", {"concurrency": 2}, 2),
    ],
)
def test_an_embedded_worker_shrinks_too(  # noqa: PLR0917
    machine, monkeypatch, megabytes, web_processes, given, size
):
    machine(megabytes)
    monkeypatch.setenv("WEB_CONCURRENCY", web_processes)

    sizes = embedded_options(monkeypatch, **given).sizes

    assert (sizes["threads"], sizes["commands"]) == (size, size)


def embedded_options(monkeypatch, **given):
    monkeypatch.setattr(embedded, "_workers", [])
    monkeypatch.setattr(request_started, "connect", lambda *args, **kwargs: None)
    monkeypatch.setattr(signal, "signal", lambda *args: None)
    embedded.run_worker_here(**given)
    return embedded._workers[0].options


@pytest.mark.parametrize(
    ("given", "own", "pool", "spare"),
    [
        ({}, {}, None, 1),
        ({"concurrency": 2}, {}, None, 0),
        ({}, {"CONCURRENCY": 2}, None, 0),
        ({}, {"CONCURRENCY": 3}, None, 1),
        ({}, {}, {"max_size": 4}, 1),
        ({}, {}, {"max_size": 3}, 0),
    ],
)
def test_an_embedded_worker_has_a_spare_thread_within_the_sizes_that_are_set(  # noqa: PLR0917
    settings, monkeypatch, given, own, pool, spare
):
    settings.PGJOBS = own
    monkeypatch.setitem(connections.settings["default"]["OPTIONS"], "pool", pool)

    assert embedded_options(monkeypatch, **given).count_spare_threads(Registry()) == spare


@pytest.mark.parametrize(("megabytes", "threads"), [(512, 3), (256, 1)])
def test_a_mail_passes_the_photos_that_fill_a_small_pool(new_worker, megabytes, threads):
    for _ in range(12):
        pending_job(job_name="backfill")
    worker = new_worker(concurrency=10, memory_bytes=megabytes * MB, spare=True)
    assert worker.count() == {"backfill": threads}

    pending_job(job_name="mail")

    assert worker.claim() == ["mail"]
    assert worker.finish("mail") == []


def test_without_a_spare_thread_a_mail_waits_for_one_photo(new_worker):
    for _ in range(12):
        pending_job(job_name="backfill")
    worker = new_worker(concurrency=2, memory_bytes=512 * MB)

    pending_job(job_name="mail")

    assert worker.claim() == []
    assert worker.finish() == ["mail"]


@pytest.mark.parametrize(
    ("megabytes", "ending"),
    [(512, "512 MB of memory: threads=3)"), (2048, "concurrency=10")],
)
def test_the_start_line_says_why_a_pool_is_small(tables, caplog, megabytes, ending):
    options = options_of(concurrency=10, memory_bytes=megabytes * MB)

    with caplog.at_level(logging.INFO, "django_pgjobs.worker"):
        Worker(replace(options, until_empty=True), mixed_registry()).run()

    (line,) = [line for line in caplog.messages if line.startswith("worker started")]
    assert f"concurrency={options.sizes['threads']}" in line
    assert line.endswith(ending)


@pytest.mark.parametrize(("chosen", "is_small"), [([], True), (["threads"], False)])
def test_a_late_queue_says_why_a_pool_is_small(new_worker, connection, chosen, is_small):
    for _ in range(12):
        pending_job(job_name="backfill", scheduled_at=ago())
    worker = new_worker(concurrency=10, memory_bytes=512 * MB, chosen_pools=chosen)
    worker.database_worker.heartbeat.beat()

    (late,) = [problem for problem in problems_of(connection) if problem.kind == "late_queue"]

    assert ("512 MB" in late.detail) is is_small
    assert ("Start more workers" in late.detail) is not is_small
