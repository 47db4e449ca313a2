"""A stand-in beside the maintenance of the previous release."""

from __future__ import annotations

from contextlib import contextmanager

import pytest

from tests.fixtures.workers import PATIENCE, wait_until
from tests.releases.sites import TODAY

pytestmark = [pytest.mark.exhaustive, pytest.mark.timeout(600)]

LEASES = "SELECT name FROM maintenance_leader"
LEADER = "from django_pgjobs import monitoring; print(monitoring.health()['vitals']['leader_id'])"


def test_a_stand_in_gives_way_to_older_maintenance(previous, site):
    @contextmanager
    def running(code, command):
        with site.start("-m", "django", command, code=code) as process:
            try:
                yield
                process.terminate()
                assert process.wait(PATIENCE) == 0
            finally:
                process.kill()

    def wait_for_lease(name):
        wait_until(lambda: site.values(LEASES) == [name], f"{name} leads")

    site.manage("migrate")
    with running(TODAY, "pgjobs_worker"):
        wait_for_lease("stand-in")
        # The older release's health check counts the stand-in as maintenance.
        (leader,) = site.values("SELECT leader_id FROM maintenance_leader")
        assert leader in site.run(LEADER, code=previous)
        with running(previous, "pgjobs_maintain"):
            wait_for_lease("maintenance")
        wait_for_lease("stand-in")
