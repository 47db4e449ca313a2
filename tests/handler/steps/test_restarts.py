"""Workflows continue on the next worker: after a kill, an upgrade or a rollback."""

from __future__ import annotations

import json
import shutil
from datetime import timedelta

import pytest

from tests.fixtures.workers import ROOT
from tests.own_server import insert_job
from tests.releases.catalog import RELEASES, extract
from tests.store import calls

from . import portable_flows as flows

pytestmark = [pytest.mark.exhaustive, pytest.mark.timeout(600)]


@pytest.fixture
def run_worker(processes, tmp_path):
    """Return a function that runs a release's worker until it exits, and returns all effects."""
    shutil.copy(flows.__file__, tmp_path)
    effects = tmp_path / "effects"
    processes.environment |= {"PYTHONPATH": str(tmp_path), "EFFECTS": str(effects)}

    def run(commit=None):
        settings = {"JOB_MODULES": ["portable_flows"]}
        if commit is None:
            processes.code = ROOT
        else:
            (release,) = [release for release in RELEASES if release.commit.startswith(commit)]
            processes.code = extract(release, tmp_path / commit)
        processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps(settings)
        processes.start("pgjobs_worker", "--until-empty", "--concurrency", "1").wait(200)
        return sorted(effects.read_text(encoding="utf-8").split())

    return run


@pytest.mark.slow
@pytest.mark.parametrize(("first", "second"), [("d8f232e60", None), (None, "d8f232e60")])
def test_another_release_finishes_suspended_workflows(processes, run_worker, first, second):
    handlers = (flows.retried, flows.polling, flows.saga, flows.drip, flows.deployed)
    ids = [insert_job(processes.connection, handler) for handler in handlers]
    before = ["export", "invoice", "reserve", "welcome"]
    assert run_worker(first) == before
    processes.connection.execute("UPDATE pgjobs_steps SET deadline = now() WHERE kind = 'sleep'")
    processes.connection.execute("UPDATE jobs_active SET scheduled_at = now()")

    assert run_worker(second) == sorted([*before, "charge", "poll", "ship", "train"])
    assert list(map(processes.status_of, ids)) == ["completed"] * len(ids)


@pytest.mark.slow
def test_a_step_with_one_attempt_is_not_repeated_after_a_kill(processes, run_worker):
    job_id = insert_job(processes.connection, flows.killed)
    run_worker()
    processes.connection.execute("UPDATE jobs_active SET lease_expires = now()")
    calls.reap(processes.connection, backoff_base=timedelta(0), backoff_cap=timedelta(0))

    assert run_worker() == ["transfer"]
    assert processes.status_of(job_id) == "dead"
