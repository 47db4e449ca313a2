"""Start a workload's workers, and enqueue its jobs as they arrive.

This is a process of its own, so that it can import another revision of the package.
"""

from __future__ import annotations

import os
import re
from collections import defaultdict
from dataclasses import replace
from pathlib import Path
from time import monotonic, sleep

import django
from django.db import transaction

from tests import ledger
from tests.fairness.workload import LAST_RELEASE, load_workload
from tests.rig.site import Site


class Workers:
    """The workers and the maintenance process."""

    def __init__(self, workload):
        self.options = ["--concurrency", str(workload.slots), *workload.flags]
        self.site = Site.for_driver()
        old = replace(self.site, code=Path(os.environ[LAST_RELEASE]))
        self.maintenance = self.site.maintenance()
        self.workers = [
            (old if number < workload.old_workers else self.site).worker(*self.options)
            for number in range(workload.workers)
        ]

    def deploy(self):
        self.workers.pop().terminate()
        self.workers.append(self.site.worker(*self.options))

    def check_health(self):
        for process in [self.maintenance, *self.workers]:
            output = process.output()
            assert process.poll() is None, output[-5000:]
            assert not (errors := re.findall(".*(?:deadlock|failed, will retry).*", output)), (
                errors
            )


def enqueue(numbers):
    from django_pgjobs import enqueue_many
    from tests.fairness.jobs import DECLARED

    requests = []
    for number in numbers:
        job = load_workload().jobs[number]
        options = DECLARED[job.kind].using(tenant=job.tenant, priority=job.priority)
        requests.append(options.prepare(number=number, key=job.key, cost=job.cost))
    with transaction.atomic():
        enqueue_many(requests)
    ledger.write("enqueued", jobs=numbers)


def produce(workload, workers):
    arrivals = defaultdict(list)
    for number, job in enumerate(workload.jobs):
        arrivals[job.after, job.delay].append(number)
    # When each number of starts was reached.
    reached_at = [monotonic()]
    has_deployed = False
    while len(reached_at) <= workload.starts and monotonic() < reached_at[-1] + workload.patience:
        now = monotonic()
        starts = (ledger.folder() / "starts").stat().st_size
        reached_at += [now] * (starts + 1 - len(reached_at))
        due = [
            (after, delay)
            for after, delay in arrivals
            if after <= starts and reached_at[after] + delay <= now
        ]
        if due:
            enqueue([number for arrival in due for number in arrivals.pop(arrival)])
        if starts >= workload.deploy_after and not has_deployed:
            has_deployed = True
            workers.deploy()
        sleep(0.02)


def main():
    django.setup()
    from django_pgjobs.models import TenantConfig

    workload = load_workload()
    for tenant, cap in workload.caps.items():
        TenantConfig.objects.create(tenant_id=tenant, max_concurrent_jobs=cap)
    (ledger.folder() / "starts").touch()
    workers = Workers(workload)
    produce(workload, workers)
    ledger.write("over")
    workers.check_health()


if __name__ == "__main__":
    main()
