"""A site with database roles can deploy from the previous release, and roll back to it."""

from __future__ import annotations

import json
import subprocess

import pytest

from tests.fixtures.workers import PATIENCE
from tests.releases.sites import TODAY

pytestmark = [pytest.mark.exhaustive, pytest.mark.timeout(600)]

#: Without maintenance, whose role becomes a member of the tables' owner, here a superuser.
ROLES = ("producer", "worker", "admin", "reader")


def grant(site, code, role, *kinds):
    """Run a release's script, and fail at its first error."""
    options = [f"--{kind}={role}" for kind in kinds]
    site.restore(site.manage("pgjobs_roles", *options, code=code))


def findings(site, code):
    """Return what a release's doctor says about our schema and the grants."""
    command = ("-m", "django", "pgjobs_doctor", "--json")
    # Its exit code also depends on the server's settings.
    with site.start(*command, code=code, stdout=subprocess.PIPE) as doctor:
        report, _ = doctor.communicate(timeout=2 * PATIENCE)
    by_check = {check["id"]: check["findings"] for check in json.loads(report)["checks"]}
    return by_check["schema"] + by_check["indexes"] + by_check["grants"]


@pytest.fixture
def upgraded(role, site, previous):
    """Return a site that the previous release has created, and today's code has migrated."""
    site.manage("migrate", code=previous)
    site.manage("migrate")
    return site


@pytest.mark.slow
def test_the_previous_grant_script_and_doctor_accept_todays_schema(upgraded, role, previous):
    grant(upgraded, previous, role, *ROLES)

    # Today's migration replaces these functions in place, which its doctor reports.
    replaced = ["enqueue_hook", "pgjobs_after_end", "pgjobs_enqueue"]
    # And it drops a trigger.
    assert {finding["text"] for finding in findings(upgraded, previous)} == {
        *(f"The function {name} differs from the migrations." for name in replaced),
        "The function pgjobs_declaration_replaced is missing.",
        "The trigger pgjobs_declarations_replaced is missing.",
    }


@pytest.mark.parametrize("is_rolled_back", [False, True])
def test_the_previous_worker_runs_jobs_with_either_script(
    upgraded, role, previous, is_rolled_back
):
    site = upgraded
    grant(site, TODAY, role, "worker")
    if is_rolled_back:
        grant(site, previous, role, "worker")
    site.connection.execute("CREATE TABLE payroll_runs (label text)")
    site.connection.execute(f"GRANT INSERT ON payroll_runs TO {role}")
    site.run("from payroll.jobs import pay; pay.enqueue(label='one')")
    site.settings += f"DATABASES['default']['USER'] = {role!r}"

    site.manage("pgjobs_worker", "--until-empty", code=previous)

    assert site.values("SELECT status::text FROM jobs_completed") == ["completed"]
    assert site.values("SELECT label FROM payroll_runs") == ["one"]


def test_the_previous_worker_runs_jobs_without_its_cached_plans(site, previous):
    """As on a shard that today's code has created."""
    site.settings = "DATABASES['default']['CONN_MAX_AGE'] = 60\n"
    site.manage("migrate")
    site.connection.execute("CREATE TABLE payroll_runs (label text)")
    site.manage("migrate", code=previous)
    site.run("from payroll.jobs import pay; pay.enqueue(label='one')", code=previous)

    site.manage("pgjobs_worker", "--until-empty", code=previous)

    assert site.values("SELECT status::text FROM jobs_completed") == ["completed"]
    assert site.values("SELECT label FROM payroll_runs") == ["one"]
