"""Test data of any size: a project during an incident, and the URLs of all its admin pages.

A queue is paused, jobs are dead, a breaker is open and a worker is unresponsive.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import psycopg
from psycopg import sql

from django_pgjobs.maintenance.inspector import Inspector
from django_pgjobs.models import BulkAct
from django_pgjobs.operations import bulk
from django_pgjobs.operations.filters import UnsuccessfulFilter
from django_pgjobs.store.maintenance.partitions import PARTITIONED

ADMIN = "/admin/django_pgjobs/"

#: The job of each queue. One name is too long for a phone.
JOBS = {
    "billing": "billing.jobs.render_invoice",
    "default": "shop_of_a_large_company.warehouse.jobs.send_reminder_about_unpaid_invoices",
    "email": "mail.jobs.send_receipt",
    "exports": "exports.jobs.export_orders",
    "hooks": "hooks.jobs.send_webhook",
    "images": "media.jobs.make_thumbnail",
}


@dataclass(frozen=True)
class Night:
    """A project with ``finished`` jobs spread over ``days``, and a tenth as many unfinished."""

    finished: int = 1_000
    days: int = 1

    def fill(self, connection: psycopg.Connection[Any]) -> None:
        """Insert its rows."""
        self._run(connection, "history.sql")
        self._run(connection, "present.sql")
        Inspector().run_once(connection, batch_size=1)
        bulk.ask(None, "redrive", UnsuccessfulFilter(), reason="The bug is fixed.", total=5)

    def make_partitions(self, connection: psycopg.Connection[Any]) -> None:
        """Create partitions for its days and the next week, as the maintenance process does."""
        for table in PARTITIONED:
            connection.execute(f"TRUNCATE {table}_default")
            for ahead in range(-self.days, 8):
                day = datetime.now(UTC).date() + timedelta(days=ahead)
                connection.execute(
                    f"CREATE TABLE IF NOT EXISTS {table}_{day:%Y%m%d} PARTITION OF {table} "
                    f"FOR VALUES FROM ('{day} 00:00Z') TO ('{day} 24:00Z')"
                )

    @property
    def jobs(self) -> dict[str, int]:
        """The id of a job in each state."""
        unfinished = {
            "running": 30,
            "blocked": 51,
            "failed": 53,
            "retryable": 54,
            "scheduled": 55,
            "pending": 71,
        }
        finished = {"completed": 1, "dead": 199, "cancelled": 997}
        return {status: self.finished + n for status, n in unfinished.items()} | finished

    def pages(self) -> dict[str, str]:
        """Return the URL of each page by name. The first word of a name is the kind of page."""
        batch = 2 * self.finished + (self.finished - 1) // 10_000
        pending = self.jobs["pending"]
        pages = {
            "overview": "",
            "overview week": "?span=week",
            "pages": "?pages",
            "queue": "queueconfig/email/change/",
            "jobs": "activejob/",
            **{f"jobs {status}": f"activejob/?status={status}" for status in self.jobs},
            "jobs waiting": "activejob/?status=waiting",
            "jobs retrying a step": "activejob/?status=step_retry",
            "search id": f"activejob/?q={pending}",
            "search argument": f"activejob/?q=order_id={self.finished - 7}",
            "search queue": "activejob/?status=pending&queue=images",
            "search text": "activejob/?q=Service+Unavailable",
            "search nothing": "activejob/?status=running&q=Queue:Email",
            "search tenant": "activejob/?tenant=7",
            "search error": "activejob/?status=dead&q=fingerprint:f7",
            **{f"job {status}": f"activejob/{pk}/change/" for status, pk in self.jobs.items()},
            "job in a chain": f"activejob/{self.finished + 57}/change/",
            "names": "activejob/names/",
            "name": f"activejob/name/?job={JOBS['default']}",
            "names slower": "activejob/names/?order=slower",
            "name week": f"activejob/name/?job={JOBS['default']}&span=week",
            "name paused": f"activejob/name/?job={JOBS['exports']}",
            "errors": "jobattempt/errors/",
            "tenants": "tenantconfig/",
            "tenant": "tenantconfig/tenant/?tenant=200",
            "tenant without jobs": "tenantconfig/tenant/?tenant=999",
            "tenants page 2": "tenantconfig/?p=2",
            "tenants all": "tenantconfig/?q=",
            "failing schedules": "cronschedule/?state=failing",
            "schedules of a tenant": "cronschedule/?q=tenant:200",
            "limits by key": "limit/?q=1",
            "workers": "jobworker/",
            "schedules": "cronschedule/",
            "limits": "limit/",
            "batches": "jobbatch/",
            "batches finished": "jobbatch/?finished=1",
            "batch": f"jobbatch/{batch}/change/",
            "confirm redrive": "completedjob/redrive/?status=dead&fingerprint=f7",
            "confirm cancel": "activejob/cancel/?status=pending&queue=email",
            "confirm cancel batch": f"jobbatch/cancel/?id={batch}",
            "confirm cancel by name": f"activejob/cancel/?job={JOBS['email']}",
            "confirm reschedule": f"activejob/reschedule/?id={pending}",
            "confirm replay": "activejob/replay/?status=retryable",
            "confirm move": "activejob/move/?status=pending&queue=email",
            "confirm enqueue": "activejob/enqueue/?job=tests.noop",
            "confirm pause name": f"activejob/pause-job/?job={JOBS['default']}",
            "confirm purge": "completedjob/purge/?status=cancelled",
            "confirm pause": "queueconfig/pause/?queue=images",
            "confirm resume": "queueconfig/resume/?queue=email",
            "confirm resume limit": "limit/resume/?name=hooks",
            "confirm cap": "tenantconfig/cap/?tenant=200&max_concurrent_jobs=2",
            "confirm uncap": "tenantconfig/uncap/?tenant=1",
            "confirm pause tenant": "tenantconfig/pause/?tenant=200",
            "confirm resume tenant": "tenantconfig/resume/?tenant=1",
            "confirm offboard": "tenantconfig/offboard/?tenant=200",
            "confirm erase tenant": "tenantconfig/erase/?tenant=200",
            "confirm drain": "jobworker/drain/?id=jobs-1:4401:a1b2",
            "confirm priority": f"activejob/{pending}/priority/",
            "confirm force stop": f"activejob/{self.jobs['running']}/force-stop/",
            "confirm send": f"activejob/{self.jobs['retryable']}/send/?step=decision",
            "confirm redrive from": f"completedjob/{self.jobs['dead']}/redrive-from/?step=pay",
            "confirm choose step": f"completedjob/{self.jobs['dead']}/redrive-from/",
            "progress": f"auditentry/{BulkAct.objects.latest('pk').pk}/change/",
            "health": "databasestate/",
            "log": "auditentry/",
            "log with code": "auditentry/?who=",
            "list queues": "queueconfig/",
            "list attempts": "jobattempt/",
            "list quotas": "quota/",
            "form tenant": "tenantconfig/1/change/",
            "form schedule": "cronschedule/1/change/",
            "form limit": "limit/hooks/change/",
            "form breaker": "breaker/erp/change/",
            "form worker": "jobworker/jobs-1:4401:a1b2/change/",
            "form quota": "quota/add/",
        }
        return {name: ADMIN + path for name, path in pages.items()}

    def _run(self, connection: psycopg.Connection[Any], script: str) -> None:
        text = sql.SQL(Path(__file__).with_name(script).read_text(encoding="utf-8"))
        connection.execute(
            text.format(
                finished=self.finished, days=self.days, queues=[*JOBS], names=[*JOBS.values()]
            )
        )
