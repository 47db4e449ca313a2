"""Output in all pools of a real worker."""

from __future__ import annotations

import json

import pytest

from tests.own_server import insert_job

from . import jobs

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _with_jobs(processes):
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps({"JOB_MODULES": [jobs.__name__]})


def test_text_arrives_while_the_job_runs_and_is_whole_when_it_ends(processes, tmp_path):
    handlers = (jobs.in_thread, jobs.in_loop, jobs.in_process, jobs.in_transaction, jobs.in_both)
    streams = [one.enqueue(str(tmp_path / "go")).follow_output(timeout=120) for one in handlers]
    processes.worker("--process-concurrency", "2")

    assert {next(filter(None, map(str, stream))) for stream in streams} == {"one "}
    (tmp_path / "go").touch()

    assert {"".join(map(str, stream)) for stream in streams} == {"two"}


def test_text_survives_a_crash_after_its_step_and_a_blocked_writer(processes):
    # The reaper completes a committed job too, without waiting for its text.
    processes.worker("--process-concurrency", "1", "--no-maintain")

    for handler in (jobs.dies_after_step, jobs.blocks_the_writer):
        job = handler.enqueue()
        processes.wait_for_status(job.id, "completed")
        assert job.read_output().text == "one two"


@pytest.mark.exhaustive
def test_a_job_completes_although_its_text_is_refused(processes, connection):
    worker = processes.worker()
    connection.execute("ALTER TABLE pgjobs_output RENAME TO hidden")
    try:
        processes.wait_for_status(insert_job(connection, jobs.says, words=["a", "b"]), "completed")
    finally:
        connection.execute("ALTER TABLE hidden RENAME TO pgjobs_output")

    assert worker.output().count("rejected the output") == 1


@pytest.mark.exhaustive
def test_text_that_the_encoding_lacks_is_escaped(processes, connection):
    check = "CONSTRAINT latin1 CHECK (convert_to(text, 'LATIN1') IS NOT NULL)"
    connection.execute(f"ALTER TABLE pgjobs_output ADD {check}")
    try:
        job = jobs.says.enqueue(words=["5 €"])
        processes.worker("--until-empty").wait()
    finally:
        connection.execute("ALTER TABLE pgjobs_output DROP CONSTRAINT latin1")

    assert job.read_output().text == r"5 \u20ac"
