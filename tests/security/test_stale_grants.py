"""After an upgrade without ``pgjobs_roles``, processes say what is missing."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from django_pgjobs.management.role_script import ROLES
from django_pgjobs.monitoring.database.setup_checks import check_roles
from tests.fixtures.workers import ROOT
from tests.security.roles import Site, names_of, run_command

pytestmark = pytest.mark.exhaustive

#: What an older script may have left out, and the object that the finding names.
REVOKED = [
    ("worker", "INSERT ON pgjobs_output", "pgjobs_output"),
    ("worker", "UPDATE (saved_at) ON job_cursors", "job_cursors"),
    ("worker", "EXECUTE ON FUNCTION pgjobs_reserved", "pgjobs_reserved()"),
    ("producer", "USAGE ON SEQUENCE jobs_place", "jobs_place"),
    ("admin", "DELETE ON pgjobs_output", "pgjobs_output"),
    ("reader", "SELECT (advanced_at) ON jobs_active", "jobs_active"),
]
UNPROTECT = "ALTER TABLE pgjobs_steps DISABLE ROW LEVEL SECURITY"


@pytest.fixture
def site(connection):
    site = Site(connection, f"{connection.info.dbname}_stale")
    site.drop()
    site.make()
    run_command(site, "owner", "migrate", "django_pgjobs")
    script = run_command(site, "owner", "pgjobs_roles", "--row-security", *names_of(site, *ROLES))
    with site.superuser() as superuser:
        superuser.execute(script)
    yield site
    site.drop()


@pytest.fixture
def lenient(tmp_path):
    """Return the options that give a command settings in which grants aren't required."""
    settings = "from tests.settings import *\nPGJOBS['REQUIRE_GRANTS'] = False"
    (tmp_path / "lenient.py").write_text(settings)
    return ["--settings=lenient", f"--pythonpath={tmp_path}"]


def findings_after(owner, statement):
    with owner.transaction(force_rollback=True):
        owner.execute(statement)
        return [finding.text for check in check_roles(owner) for finding in check.findings]


def remedies_of(site, role, *command):
    """Return a command's exit code, and its lines that name pgjobs_roles."""
    variables = {"DATABASE_URL": site.url_as(role), "DJANGO_SETTINGS_MODULE": "tests.settings"}
    done = subprocess.run(
        [sys.executable, "-m", "django", *command],
        cwd=ROOT,
        env=os.environ | variables,
        capture_output=True,
        text=True,
        check=False,
    )
    print(output := done.stdout + done.stderr)
    return done.returncode, [line for line in output.splitlines() if "pgjobs_roles" in line]


@pytest.mark.slow
def test_each_kind_of_gap_is_found_and_nothing_else(site):
    with site.connect("owner") as owner:
        assert findings_after(owner, "SELECT") == []
        for privileges in ("ALL", "SELECT, INSERT, UPDATE", "INSERT", "UPDATE"):
            unrelated = (
                f"GRANT {privileges} ON ALL TABLES IN SCHEMA public TO {site.role('reader')}"
            )
            assert findings_after(owner, unrelated) == []
        for role, privilege, name in REVOKED:
            (text,) = findings_after(owner, f"REVOKE {privilege} FROM {site.role(role)}")
            assert f"{site.role(role)} (--{role})" in text
            assert text.endswith(f" on {name}.")
        for statement in (UNPROTECT, "DROP POLICY pgjobs_reader ON pgjobs_steps"):
            (text,) = findings_after(owner, statement)
            assert text.endswith(" on pgjobs_steps.")


def test_the_doctor_maintenance_and_workers_name_the_remedy(site, lenient):
    with site.connect("owner") as owner:
        owner.execute(f"REVOKE ALL ON pgjobs_output FROM {site.role('worker')}; {UNPROTECT}")

    for role, command, exit_code in [
        ("admin", ["pgjobs_doctor"], 1),
        ("maintenance", ["pgjobs_maintain", "--once"], 0),
        ("worker", ["pgjobs_worker", "--until-empty"], 0),
        ("worker", ["pgjobs_worker", "--until-empty", "--maintain"], 1),
    ]:
        code, (grants, policies, *others) = remedies_of(site, role, *command, *lenient)

        assert code == exit_code
        assert "pgjobs_output" in grants
        assert "pgjobs_steps" in policies
        assert any("without --maintain" in line for line in others) == ("--maintain" in command)


def test_a_worker_that_may_not_store_declarations_runs_jobs(site, lenient):
    with site.connect("owner") as owner:
        owner.execute(f"REVOKE ALL ON pgjobs_declarations FROM {site.role('worker')}")
        owner.execute("SELECT pgjobs_enqueue('tests.noop')")

        run_command(site, "worker", "pgjobs_worker", "--until-empty", *lenient)

        assert owner.execute("SELECT status FROM jobs_completed").fetchall() == [("completed",)]


@pytest.mark.exhaustive
def test_a_worker_starts_only_with_its_grants(site):
    worker = ["pgjobs_worker", "--until-empty"]
    with site.connect("owner") as owner:
        owner.execute(f"REVOKE INSERT ON pgjobs_output FROM {site.role('worker')}")
        owner.execute("SELECT pgjobs_enqueue('tests.noop')")

        code, (line,) = remedies_of(site, "worker", *worker)

        assert code == 1
        assert "pgjobs_output" in line
        assert owner.execute("SELECT claims FROM jobs_active").fetchall() == [(0,)]

        # What another role lacks is only worth a warning.
        owner.execute(f"REVOKE DELETE ON pgjobs_output FROM {site.role('admin')}")
        owner.execute(f"GRANT INSERT ON pgjobs_output TO {site.role('worker')}")
        assert remedies_of(site, "worker", *worker)[0] == 0
        assert owner.execute("SELECT status FROM jobs_completed").fetchall() == [("completed",)]
        assert remedies_of(site, "owner", *worker)[0] == 0


EMBEDDED = """
import logging, threading
from django.core.signals import request_started
from django_pgjobs.embedded import run_worker_here

logged = threading.Event()
logging.getLogger("django_pgjobs.worker").addFilter(lambda record: logged.set() or True)
run_worker_here(maintains=False)
request_started.send(None)
logged.wait(60)
"""

CELERY = """
from celery import Celery

app = Celery()
app.conf.broker_transport = "django_pgjobs.celery:Transport"
app.worker_main(["worker", "--pool=solo"])
"""


@pytest.mark.parametrize("program", [EMBEDDED, CELERY], ids=["embedded", "celery"])
def test_other_kinds_of_workers_need_their_grants_too(site, program):
    shell = ["shell", "--command", program]
    with site.connect("owner") as owner:
        owner.execute(f"REVOKE INSERT ON pgjobs_output FROM {site.role('worker')}")
        owner.execute("SELECT pgjobs_enqueue('tests.noop')")

        _, lines = remedies_of(site, "worker", *shell)

        assert any("REQUIRE_GRANTS" in line for line in lines)
        assert owner.execute("SELECT claims FROM jobs_active").fetchall() == [(0,)]
