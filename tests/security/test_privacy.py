"""Job arguments appear only in the job tables, and encrypted ones not even there."""

from __future__ import annotations

import json

import psycopg
import pytest

from django_pgjobs.definitions.privacy.encryption import new_key
from tests.fixtures.workers import running_processes
from tests.own_server import migrated_server
from tests.security.steps import dump, run_steps

CANARY = "DE02120300000000202051"

ENDING = """
SELECT job.status || ' after ' || string_agg(attempt.outcome::text, ', ')
FROM jobs_completed AS job
JOIN job_attempts AS attempt ON attempt.job_id = job.id
WHERE job.job_name = 'tests.look_around'
GROUP BY job.status
"""

UNFINISHED = "SELECT EXISTS (SELECT FROM jobs_active WHERE job_name = 'tests.look_around')"


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_arguments_never_appear_outside_the_tables(tmp_path):
    environment = {
        "DJANGO_SETTINGS_MODULE": "tests.acceptance.settings",
        "PGJOBS_TEST_SETTINGS": json.dumps({"ENCRYPTION_KEYS": [new_key()]}),
        "PGJOBS_TEST_FOLDER": str(tmp_path),
        # A job reads the command lines of all processes.
        "PGJOBS_COLD_STARTS": "1",
    }
    with (
        # pg_stat_activity shows whatever is in a statement's text.
        migrated_server(log_statement="all", log_parameter_max_length=0) as server,
        psycopg.connect(server.url(), autocommit=True) as connection,
        running_processes(tmp_path, server.url(), connection, environment) as processes,
    ):

        def run(*steps):
            return run_steps(server.url(), CANARY, *steps, **environment)

        said = run("enqueue", "operate", "enqueue_in_vain", "enqueue_watched")
        for steps in (["redrive"], ["forget"]):
            # The worker leaves the jobs that are waiting to retry.
            while processes.value(UNFINISHED):
                worker = processes.start("pgjobs_worker", "--until-empty", "--maintain")
                worker.wait()
                said += worker.output()
            if steps == ["forget"]:
                backup, files = dump(server.url()), files_of(server, connection)
            said += run(*steps)
            (tmp_path / "fixed").touch()

        log, seen = server.log_path.read_text(), (tmp_path / "seen").read_text()
        assert processes.value(ENDING) == "completed after failed, failed"
        for name in ("enqueue_job_and_wake", "enqueue_jobs", "copy_jobs", "replace_jobs"):
            assert f"/* pgjobs {name} */" in log
        assert "No jobs today." in said
        assert "No jobs today." in log
        assert "/* pgjobs " in seen
        assert "pgjobs_worker" in seen
        for text in (log, said, seen):
            assert CANARY not in text
            assert CANARY[::-1] not in text

        # An encrypted argument is in no table, index or write-ahead log either.
        assert backup.count(CANARY) > 100
        assert CANARY.encode() in files
        assert CANARY[::-1].encode() not in files
        assert CANARY not in dump(server.url())


def files_of(server, connection):
    """Return the contents of all files of a server."""
    connection.execute("CHECKPOINT")
    return b"".join(path.read_bytes() for path in server.data_dir.rglob("*") if path.is_file())
