"""Start workers and maintenance, and play scenarios against them.

This is a process of its own, so that it can import another revision of the package. Its arguments
are the numbers of the scenarios.
"""

from __future__ import annotations

import os
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from time import monotonic, sleep

import django
from django.core.management import call_command
from django.db import connection

from tests import ledger
from tests.combinations.plan import SEED, WORKER, draw_scenario
from tests.reports.invariant import find_misreports, keep_ends
from tests.rig.processes import PATIENCE
from tests.rig.site import Site

CONCURRENT_SCENARIOS = 6


class Workers:
    """Two workers and the maintenance process."""

    def __init__(self, site):
        self.site = site
        self.restarting = threading.Lock()
        self.maintenance = site.start("pgjobs_maintain")
        self.running = [self._start(), self._start()]

    def _start(self):
        name = str(len(self.site.started))
        return name, self.site.worker(variables={WORKER: name})

    def restart(self, number, *, gracefully):
        """Replace a worker, unless another one is being replaced."""
        if not self.restarting.acquire(blocking=False):
            return
        try:
            name, worker = self.running.pop(number % len(self.running))
            sent = signal.SIGTERM if gracefully else signal.SIGKILL
            ledger.write("signal", worker=name, signal=sent.name)
            worker.send(sent)
            self.running.append(self._start())
        finally:
            self.restarting.release()

    def check_alive(self):
        for process in [self.maintenance, *(worker for _, worker in self.running)]:
            assert process.poll() is None, process.output()[-5000:]


def wait_for_jobs():
    """Wait until all jobs have finished, or none has for a long time; log those that are left."""
    from django_pgjobs.models import ActiveJob

    left, deadline = None, None
    while jobs := set(ActiveJob.objects.values_list("id", flat=True)):
        if jobs != left:
            left, deadline = jobs, monotonic() + PATIENCE
        if monotonic() > deadline:
            break
        sleep(0.1)
    for row in ActiveJob.objects.all():
        ledger.write("stuck", row.tenant_id, job=row.id, status=row.status, held_by=row.held_by)


def check_reports(site, first_tenant):
    """Log each misreport for its job's scenario. Metrics have no job, and go to the first."""
    if found := find_misreports(connection.connection, site.folder):
        tenants = {line.get("job"): line["tenant"] for line in ledger.read(site.ledger)}
        for one in found:
            ledger.write("misreport", tenants.get(one.report.subject, first_tenant), text=str(one))


def main(numbers):
    django.setup()
    from django_pgjobs.models import TenantConfig
    from tests.combinations.scenario import ScenarioPlayer

    seed = os.environ[SEED]
    ledger.write("run", seed=seed)
    call_command("migrate", verbosity=0)
    connection.cursor().execute("CREATE TABLE effects (tenant bigint, job bigint)")
    keep_ends(connection.connection)
    scenarios = [draw_scenario(seed, number) for number in numbers]
    # A claim that is in flight does not see a tenant's first cap, so caps precede the workers.
    for scenario in scenarios:
        if scenario.cap:
            TenantConfig.objects.create(
                tenant_id=scenario.tenant, max_concurrent_jobs=scenario.cap
            )
            ledger.write("cap", scenario.tenant, cap=scenario.cap)
    site = Site.for_driver()
    workers = Workers(site)
    players = [ScenarioPlayer(scenario, workers) for scenario in scenarios]
    with ThreadPoolExecutor(CONCURRENT_SCENARIOS) as pool:
        list(pool.map(ScenarioPlayer.play, players))
    workers.check_alive()
    wait_for_jobs()
    check_reports(site, scenarios[0].tenant)
    for player in players:
        player.observe()
    with connection.cursor() as cursor:
        cursor.execute("SELECT tenant, job FROM effects")
        for tenant, job in cursor.fetchall():
            ledger.write("effect", tenant, job=job)


if __name__ == "__main__":
    main([int(number) for number in sys.argv[1:]])
