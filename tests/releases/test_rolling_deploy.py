"""A rolling deploy under load: the previous release keeps working on the newest schema."""

from __future__ import annotations

import subprocess
from collections import Counter
from contextlib import ExitStack

import pytest

from tests.fixtures.workers import PATIENCE, wait_until
from tests.invariants import check_invariants
from tests.releases.catalog import RELEASES
from tests.releases.sites import TODAY
from tests.tiers import sample

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

KINDS = ("parent", "child", "post", "export", "reminder", "member", "callback", "undo")


class Deployment:
    """A web process that enqueues, and a worker with maintenance, both of one release."""

    def __init__(self, site, code, log, stack):
        self.site, self.name, self.log = site, log.name, log
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self.producer = site.start("produce.py", self.name, code=code, **pipes)
        with log.open("w") as file:
            command = ("-m", "django", "pgjobs_worker", "--maintain", "--verbosity=2")
            self.worker = site.start(*command, code=code, stderr=file)
        for process in (self.producer, self.worker):
            stack.enter_context(process)
            stack.callback(process.kill)

    def wait_for_jobs(self):
        """Return when its worker has run 100 more jobs."""
        goal = self.log.read_text().count("job completed") + 100
        wait_until(lambda: self.log.read_text().count("job completed") >= goal, "it runs jobs")

    def stop_producer(self):
        """Return the names of the rounds that it has enqueued."""
        rounds, _ = self.producer.communicate(timeout=PATIENCE)
        assert self.producer.returncode == 0
        return [f"{self.name}/{number}" for number in range(int(rounds))]

    def stop_worker(self):
        self.worker.terminate()
        assert self.worker.wait(PATIENCE) == 0
        assert [line for line in self.log.read_text().splitlines() if " ERROR " in line] == []


def test_an_upgrade_and_its_rollback_run_each_job_once(previous, site, tmp_path):
    site.manage("migrate", code=previous)
    site.connection.execute("CREATE TABLE payroll_runs (id bigserial, label text)")
    site.connection.execute("INSERT INTO tenant_config VALUES (7, 2)")
    rounds = []

    with ExitStack() as stack:
        running = Deployment(site, previous, tmp_path / "old", stack)
        running.wait_for_jobs()
        site.manage("migrate")
        running.wait_for_jobs()
        for name, code in (("new", TODAY), ("rollback", previous)):
            replaced, running = running, Deployment(site, code, tmp_path / name, stack)
            running.wait_for_jobs()
            rounds.append(replaced.stop_producer())
            replaced.stop_worker()
            running.wait_for_jobs()
        rounds.append(running.stop_producer())
        # The producers don't wait for the workers, so a slow machine builds up a backlog.
        wait_until(
            lambda: not site.values("SELECT id FROM jobs_active LIMIT 1"),
            "all jobs end",
            patience=5 * PATIENCE,
        )
        running.stop_worker()

    runs = site.values("SELECT label FROM payroll_runs ORDER BY id")
    position = {label: number for number, label in enumerate(runs)}
    names = [name for names in rounds for name in names]
    assert Counter(runs) == Counter(f"{kind} {name}" for kind in KINDS for name in names)
    for name in names:
        assert position[f"parent {name}"] < position[f"child {name}"]
        assert position[f"member {name}"] < position[f"callback {name}"]
    for of_producer in rounds:
        posts = [position[f"post {name}"] for name in of_producer]
        assert posts == sorted(posts)
    # No attempt has failed or was lost.
    assert site.values("SELECT outcome FROM job_attempts WHERE outcome <> 'released'") == []
    assert check_invariants(site.connection) == []


@pytest.mark.parametrize("release", sample(RELEASES[:2]), ids=str)
def test_a_new_worker_on_an_old_schema_asks_for_its_migration(release, code_of, site):
    site.manage("migrate", code=code_of(release))

    assert "manage.py migrate" in site.manage("pgjobs_worker", "--until-empty", fails=True)
