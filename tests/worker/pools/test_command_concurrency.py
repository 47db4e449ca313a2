"""How many scheduled commands a worker runs at once."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections import Counter

import pytest

from django_pgjobs.worker.options import connections_needed
from tests.factories import pending_jobs
from tests.worker.attempts import plain
from tests.worker.child_jobs import command
from tests.worker.registries import registry_of
from tests.worker.stepped import options_of, stepped_worker

__all__ = ["stepped_worker"]


@pytest.mark.parametrize(
    ("cpus", "setting", "flag", "expected"),
    [
        (1, None, None, {"plain": 1, "command": 4}),
        (5, None, None, {"plain": 2, "command": 5}),
        (1, 3, None, {"plain": 2, "command": 1}),
        (1, None, 1, {"plain": 1}),
    ],
)
def test_commands_have_their_own_slots_unless_the_processes_are_limited(
    stepped_worker, settings, monkeypatch, *, cpus, setting, flag, expected
):
    monkeypatch.setattr(os, "sched_getaffinity", lambda pid: range(cpus), raising=False)
    settings.PGJOBS = {"PROCESS_CONCURRENCY": setting}
    options = options_of(process_concurrency=flag)
    pending_jobs(2, job_name="plain")
    pending_jobs(8, job_name="command")
    worker = stepped_worker(options, registry_of(plain, command, pool="processes"))

    worker.run(5)

    assert Counter(attempt.job.job_name for attempt in worker.calls) == expected


@pytest.mark.parametrize(("size", "more"), [(None, 4), (2, 2)])
def test_each_command_may_need_a_connection(monkeypatch, size, more):
    monkeypatch.setattr(os, "sched_getaffinity", lambda pid: {0}, raising=False)
    options = options_of(process_concurrency=size)
    usual = connections_needed(options, registry_of(plain), maintains=False)

    needed = connections_needed(options, registry_of(plain, command), maintains=False)

    assert needed == usual + more


EMBEDDED = """
import json, sys
from django.conf import settings
from django.core.signals import request_started

settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql"}},
    PGJOBS={"PROCESS_CONCURRENCY": json.loads(sys.argv[2])},
)
from django_pgjobs.embedded import run_worker_here

run_worker_here(concurrency=int(sys.argv[1]))
worker = request_started.receivers[-1][1].__self__
print(worker.options.sizes.get("commands", 0))
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("concurrency", "size", "expected"), [(2, None, 2), (9, None, 4), (2, 1, 0)]
)
def test_an_embedded_worker_has_slots_for_commands(concurrency, size, expected):
    program = [sys.executable, "-c", EMBEDDED, str(concurrency), json.dumps(size)]

    assert int(subprocess.check_output(program)) == expected
