"""A worker returns the memory of a burst to the operating system."""

from __future__ import annotations

import ctypes
import json
import platform
from pathlib import Path
from types import SimpleNamespace

import pytest

from django_pgjobs.worker import memory
from tests.factories import pending_job
from tests.fixtures.workers import wait_until


class Heap:
    """A process's size in megabytes, its C library and its clock."""

    def __init__(self):
        self.size = self.used = 100
        self.trims = 0
        self.now = 0.0
        self.trim_takes = 0.0
        self.trimmer = None

    def malloc_trim(self, pad):
        self.trims += 1
        self.size = self.used
        self.now += self.trim_takes

    def run(self, seconds, *, running=0):
        """Return the number of trims in that time."""
        before = self.trims
        for _ in range(seconds):
            self.now += 1
            self.trimmer.check(running)
        return self.trims - before


@pytest.fixture
def heap(monkeypatch):
    heap = Heap()
    monkeypatch.setattr(memory, "sys", SimpleNamespace(platform="linux"))
    monkeypatch.setattr(ctypes, "CDLL", lambda name: heap)
    monkeypatch.setattr(memory, "resident_bytes", lambda: heap.size)
    monkeypatch.setattr(memory, "monotonic", lambda: heap.now)
    monkeypatch.setattr(memory, "thread_time", lambda: heap.now)
    heap.trimmer = memory.MemoryTrimmer()
    return heap


def test_a_process_that_has_hardly_grown_is_left_alone(heap):
    heap.size = 109

    assert heap.run(5, running=10) + heap.run(5) == 0


@pytest.mark.parametrize("used", [100, 500])
def test_growth_is_trimmed_once_even_if_it_stays_in_use(heap, used):
    heap.size = 600
    heap.used = used

    assert heap.run(5) == 1
    assert heap.size == used


@pytest.mark.parametrize(("size", "running"), [(1000, 1), (600, 10)])
def test_a_trim_during_a_burst_is_repeated_after_it(heap, size, running):
    heap.size = heap.used = 1000
    assert heap.run(5, running=10) == 1

    heap.size = size
    heap.used = 100

    assert heap.run(5, running=running) == 1
    assert heap.size == 100


def test_a_slow_trim_is_followed_by_a_long_pause(heap):
    heap.trim_takes = 0.5
    heap.size = 600
    assert heap.run(1) == 1

    heap.size = 600

    assert heap.run(9) == 0
    assert heap.run(1) == 1


def test_nothing_happens_without_glibc(heap, monkeypatch):
    monkeypatch.setattr(ctypes, "CDLL", lambda name: object())
    heap.trimmer = memory.MemoryTrimmer()
    heap.size = 600

    assert heap.run(5) == 0


def test_a_size_that_cannot_be_read_is_read_again_later(heap, monkeypatch):
    def fail():
        raise ImportError("resource: Too many open files")

    heap.size = 600
    with monkeypatch.context() as patch:
        patch.setattr(memory, "resident_bytes", fail)
        assert heap.run(1) == 0

    assert heap.run(1) == 1


def megabytes_of(pid, field="VmRSS"):
    status = Path(f"/proc/{pid}/status").read_text(encoding="utf-8")
    return int(status.partition(f"{field}:")[2].split()[0]) // 1024


@pytest.mark.exhaustive
@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="Only glibc can be trimmed.")
@pytest.mark.parametrize("pool", ["threads", "processes"])
def test_a_process_shrinks_after_a_burst(processes, pool):
    settings = {"JOB_MODULES": ["tests.worker.burst_jobs"]}
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps(settings)
    processes.worker("--process-concurrency=1")
    first = pending_job(job_name=f"burst.{pool}")
    pid = processes.wait_for_start(first.id)
    idle = megabytes_of(pid)

    pending_job(job_name=f"burst.{pool}", payload={"megabytes": 200})
    processes.wait_until_empty()

    assert megabytes_of(pid, "VmHWM") > idle + 150
    wait_until(lambda: megabytes_of(pid) <= 1.3 * idle, "the process shrinks", patience=20)
