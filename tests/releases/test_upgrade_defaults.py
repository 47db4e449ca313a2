"""No stored job is lost because the values of ``"DEFAULTS": "0.14"`` became the only ones."""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from datetime import timedelta
from uuid import UUID, uuid4

import pytest
from django.db import connection

from django_pgjobs import Snooze
from django_pgjobs.checks import check_stored_schedules
from django_pgjobs.migrations._sql import read_sql
from django_pgjobs.models import ActiveJob
from django_pgjobs.models.internal import JobDeclaration
from django_pgjobs.testing import advance, run_jobs
from tests import factories
from tests.app.jobs import fail_once, noop
from tests.releases.catalog import last_of_format

DAY = timedelta(days=1)


def upgrade(*, declared_queue, has_marks=False):
    """Migrate the jobs again, from a site whose declarations have this queue."""
    JobDeclaration.objects.update(queue_name=declared_queue)
    if not has_marks:
        connection.cursor().execute("UPDATE jobs_active SET meta = meta - 'expiring_claim'")
    _, _, changes_of_rows = read_sql("0054_defaults.up").partition("\n-- Up to 0.14, a site")
    connection.cursor().execute("--" + changes_of_rows.partition("ALTER TABLE")[0])


@pytest.mark.django_db
@pytest.mark.parametrize(
    ("site", "status"),
    [
        ({"declared_queue": None}, "completed"),
        ({"declared_queue": "default"}, "cancelled"),
        ({"declared_queue": None, "has_marks": True}, "cancelled"),
    ],
    ids=["without DEFAULTS", "with DEFAULTS", "with RETRY_AFTER_EXPIRY off"],
)
def test_a_late_retry_runs_only_where_it_would_have_run(site, status):
    job = fail_once.using(expires=DAY).enqueue()
    run_jobs(raise_errors=False)

    upgrade(**site)
    advance(2 * DAY)
    run_jobs()

    assert job.status == status


@pytest.mark.django_db
def test_only_the_jobs_that_would_be_cancelled_lose_their_expiry(declare):
    @declare
    def export(context, *, kind):
        if kind == "snoozed":
            raise Snooze(DAY)
        if kind == "cursor":
            context.save_cursor(1)
        if kind == "step":
            context.step("first", int)
        if kind == "failed step":
            context.step("first", lambda: 1 / 0, max_attempts=5)
        raise ConnectionError

    for kind in ("failed", "failed step", "snoozed", "cursor", "step"):
        export.using(expires=DAY).enqueue(kind=kind)
    export.using(expires=DAY, meta={"pgjobs_max_age": 60}).enqueue(kind="event")
    run_jobs(raise_errors=False)
    unstarted = noop.using(expires=DAY).enqueue()

    upgrade(declared_queue=None)

    cleared = ActiveJob.objects.filter(expires_at=None).order_by("id")
    assert [job.payload["kind"] for job in cleared] == ["failed", "failed step"]
    assert ActiveJob.objects.get(id=unstarted.id).expires_at


@dataclass
class Report:
    kind: str
    pages: int


@dataclass
class Payout:
    key: UUID = field(default_factory=uuid4)


@pytest.mark.django_db
def test_each_schedule_whose_objects_cannot_be_built_is_named(declare):
    @declare(name="report")
    def report(*, wanted: Report): ...

    @declare(name="pay")
    def pay(*, payout: Payout): ...

    for name, tenant, payload in [
        ("fits", 0, {"wanted": {"kind": "private", "pages": 1}}),
        ("lacks", 0, {"wanted": {"kind": "private"}}),
        ("monthly", 7, {"wanted": {"kind": "other"}}),
    ]:
        factories.CronScheduleFactory(
            name=name, tenant_id=tenant, job_name="report", payload=payload
        )
    for name, payout in [("generated", {}), ("stable", {"key": str(uuid4())})]:
        factories.CronScheduleFactory(name=name, job_name="pay", payload={"payout": payout})

    generated, lacking = sorted(map(str, check_stored_schedules(databases=["default"])))

    assert "'generated'" in generated
    assert "'stable'" not in generated
    assert "'lacks', 'monthly' of tenant 7" in lacking
    assert "'fits'" not in lacking
    assert "private" not in lacking


JOBS = """
from dataclasses import dataclass
from django_pgjobs import job

@dataclass
class Report:
    kind: str
    pages: int

@job
def send_code(context):
    if context.attempt == 1:
        raise ConnectionError

@job
def report(*, wanted: Report): ...
"""

STORE = """
from django.core.management import call_command
from django_pgjobs.exceptions import InvalidSchedule
from django_pgjobs.models import ActiveJob
from django_pgjobs.operations import put_schedule
from django_pgjobs.testing import run_jobs
from late_jobs import *

call_command("migrate", verbosity=0)
send_code.using(expires=3600).enqueue()
run_jobs(raise_errors=False)
ActiveJob.objects.update(expires_at="2020-01-01T00:00Z", scheduled_at="2020-01-01T00:00Z")
try:
    put_schedule(report, name="monthly", cron="@monthly", arguments={"wanted": {"kind": "short"}})
except InvalidSchedule:
    pass
"""

UPGRADE = """
import io, json
from django.core.management import call_command
from django_pgjobs import get_job
from django_pgjobs.testing import run_jobs

warnings = io.StringIO()
call_command("migrate", verbosity=0, skip_checks=False, stderr=warnings)
run_jobs()
print(json.dumps([get_job(1).status, "Schedule 'monthly'" in warnings.getvalue()]))
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("defaults", "expected"),
    [("", ["completed", True]), ("PGJOBS['DEFAULTS'] = '0.14'", ["cancelled", False])],
    ids=["without DEFAULTS", "with DEFAULTS"],
)
def test_a_site_of_format_18_is_upgraded(site, code_of, tmp_path, defaults, expected):
    """With ``DEFAULTS``, that release would cancel the retry too, and refuses the schedule."""
    old = code_of(last_of_format(18))
    (tmp_path / "late_jobs.py").write_text(JOBS)
    site.path.append(tmp_path)
    site.settings = f"PGJOBS['JOB_MODULES'] = ['late_jobs']\n{defaults}"
    site.run(STORE, code=old)
    site.settings = "PGJOBS['JOB_MODULES'] = ['late_jobs']"

    assert json.loads(site.run(UPGRADE)) == expected
