"""A database of each release is migrated without loss, and its jobs run."""

from __future__ import annotations

from unittest.mock import ANY

import pytest

from django_pgjobs.states import JobStatus
from django_pgjobs.store.ddl import CACHED_PLAN_NAME, read_cached_plans
from tests.releases.catalog import RELEASES, last_of_format
from tests.releases.sites import WITH_DEFAULTS, new_site
from tests.tiers import sample

pytestmark = [pytest.mark.exhaustive, pytest.mark.timeout(600)]

FORMAT_1, FORMAT_2 = RELEASES[:2]

#: The oldest data passes through every migration, and the newest has every kind of row.
UPGRADED = [
    pytest.param(FORMAT_1, "", id=str(FORMAT_1)),
    *(pytest.param(one, "", id=str(one), marks=pytest.mark.exhaustive) for one in RELEASES[1:-1]),
    pytest.param(RELEASES[-1], "", id=str(RELEASES[-1])),
    pytest.param(
        last_of_format(18),
        WITH_DEFAULTS,
        id="format 18 with DEFAULTS",
        marks=pytest.mark.exhaustive,
    ),
]

HISTORY_FILES = """
    SELECT relfilenode FROM pg_class
    WHERE relkind = 'r' AND relname ~ '^(jobs_completed|job_attempts)_' ORDER BY relname
"""

DECLARED_KEYS = {
    "payroll.jobs.post": {"group_by": ["account"], "key_defaults": {"account": None}},
    "payroll.jobs.remind": {
        "unique_by": ["label"],
        "unique_for": "01:00:00",
        "key_defaults": {"label": None},
    },
}

NEXT_RUNS = "SELECT (name, next_run_at)::text FROM cron_schedules"

CACHED_PLANS = f"SELECT proname::text FROM pg_proc WHERE proname ~ '{CACHED_PLAN_NAME}'"


def upgraded(table, row, release):
    """Return a row of a release as the migrations are meant to leave it."""
    if table == "jobs_active":
        # Computed with floats since format 2, which may round the other way.
        row = row | {"claim_order": pytest.approx(row["claim_order"], abs=1, rel=0)}
        if release.format == 1 and row["held_by"]:
            row["held_by"] = f"breaker {row['held_by']}"
    if table == "breakers" and release.format == 1 and row["state"] == "half_open":
        row = row | {"retry_at": row["changed_at"]}
    if table == "job_hooks" and row["arguments"]:
        # The entry made older workers wait for newer kinds of arguments.
        row = row | {"arguments": [name for name in row["arguments"] if name != "$pgjobs"]}
    if table == "pgjobs_origin":
        # It names the transaction that last wrote the row, and migrate writes it.
        row = row | {"storage_id": ANY}
    return row


def declared_again(table, row):
    """Return a row that mirrors the code as ``migrate`` writes it with today's defaults."""
    if table == "cron_schedules" and row["owner"]:
        # The scheduler computes the next run again.
        row = row | {"next_run_at": ANY}
        if "one_at_a_time" in row:
            row["one_at_a_time"] = True
    if table == "job_hooks" and row["job_name"] == "payroll.jobs.book":
        row = row | {"max_attempts": 25}
    if table == "pgjobs_declarations":
        queue, attempts = "celery", 1
        if row["job_name"].startswith("payroll.jobs."):
            queue, attempts = "default", 25
        if row["job_name"] == "django_pgjobs.celery.settle":
            queue, attempts = "pgjobs.celery", 10
        row = row | {
            "queue_name": queue,
            "max_attempts": attempts,
            "priority": 0,
            "payload_version": 1,
            **DECLARED_KEYS.get(row["job_name"], {}),
        }
    return row


@pytest.fixture(scope="module")
def new_schema(conninfo):
    with new_site(conninfo, "new") as site:
        site.manage("migrate")
        return site.schema()


@pytest.mark.slow
@pytest.mark.parametrize(("release", "line"), UPGRADED)
def test_everything_survives_and_the_waiting_jobs_run(release, line, code_of, site, new_schema):
    site.settings = line
    has_mark = release.format >= 12
    if has_mark:
        site.settings += "PGJOBS['ENVIRONMENT'] = 'production'"
    ids = site.fill(code_of(release))
    before, files = site.rows(), site.values(HISTORY_FILES)
    next_runs = site.values(NEXT_RUNS)
    old_plans = set(site.values(CACHED_PLANS))
    statuses = {job["status"] for job in before["jobs_active"] + before["jobs_completed"]}
    assert statuses == set(JobStatus.values)
    if has_mark:
        assert before["pgjobs_environment"] == [{"id": 1, "name": "production"}]
    if release.format >= 13:
        assert any(schedule["tenant_key"] for schedule in before["cron_schedules"])

    site.settings = site.settings.replace(WITH_DEFAULTS, "")
    site.manage("migrate")

    after = site.rows()
    for table, rows in before.items():
        kept = [{column: row[column] for column in rows[0]} for row in after[table] if rows]
        expected = [upgraded(table, row, release) for row in rows]
        if release.format <= 18 and line != WITH_DEFAULTS:
            expected = [declared_again(table, row) for row in expected]
        assert [row for row in expected if row not in kept] == [], table
    assert site.values(HISTORY_FILES) == files
    assert set(site.values(CACHED_PLANS)) == old_plans | read_cached_plans().keys()
    for name in old_plans - read_cached_plans().keys():
        site.connection.execute(f"DROP FUNCTION {name}")
    assert site.schema() == new_schema
    site.finish(ids)
    assert set(next_runs) <= set(site.values(NEXT_RUNS))


@pytest.mark.parametrize("release", sample([FORMAT_1, FORMAT_2, RELEASES[-1]]), ids=str)
def test_the_tables_of_an_older_release_can_be_uninstalled(code_of, site, release):
    site.manage("migrate", "django_pgjobs", code=code_of(release))

    site.manage("migrate", "django_pgjobs", "zero")

    assert not site.values(
        "SELECT relname::text FROM pg_class WHERE relnamespace = 'public'::regnamespace "
        "AND relname !~ '^(django|auth)_' UNION ALL "
        "SELECT proname FROM pg_proc WHERE pronamespace = 'public'::regnamespace"
    )


def test_the_upgrade_of_format_1_leaves_format_2_alone(code_of, site):
    site.manage("migrate", code=code_of(FORMAT_2))
    site.connection.execute("ALTER TABLE queue_config ADD COLUMN owner text")
    before = site.schema()

    site.manage("migrate", "django_pgjobs", "0002")

    assert site.schema() == before


@pytest.mark.parametrize(
    ("old", "change", "named"),
    sample(
        [
            (FORMAT_1, "ALTER TABLE jobs_active DROP COLUMN losses", "jobs_active.losses"),
            (FORMAT_1, "ALTER TABLE jobs_completed ADD COLUMN log text", "jobs_completed.log"),
            (FORMAT_1, "ALTER TABLE breakers ALTER probes TYPE bigint", "breakers.probes"),
            (
                FORMAT_1,
                "ALTER TABLE jobs_active DROP CONSTRAINT jobs_active_held",
                "jobs_active_held",
            ),
            (FORMAT_2, "DROP TABLE job_cursors", "job_cursors.cursor"),
            (FORMAT_2, "DROP FUNCTION end_of_job", "end_of_job()"),
        ]
    ),
    ids=str,
)
def test_an_unrecognized_schema_is_named_and_left_alone(code_of, site, old, change, named):
    site.manage("migrate", code=code_of(old))
    site.connection.execute(change)
    before = site.schema(), site.rows()

    output = site.manage("migrate", fails=True)

    assert named in output
    assert f"format {old.format}" in output
    assert "Traceback" not in output
    assert (site.schema(), site.rows()) == before


def test_another_app_can_be_migrated_before_ours(code_of, site):
    site.manage("migrate", "django_pgjobs", code=code_of(FORMAT_1))

    site.manage("migrate", "auth")

    assert site.values("SELECT name FROM django_migrations WHERE app = 'django_pgjobs'") == [
        "0001_initial"
    ]


def test_new_objects_join_our_tables_in_a_schema_that_is_not_the_first(code_of, site):
    site.manage("migrate", "auth", code=code_of(FORMAT_1))
    site.connection.execute("CREATE SCHEMA pgjobs")
    search_path = "DATABASES['default']['OPTIONS'] = {{'options': '-c search_path={}'}}"
    site.settings = search_path.format("pgjobs,public")
    site.manage("migrate", "django_pgjobs", code=code_of(FORMAT_1))
    site.settings = search_path.format("public,pgjobs")

    site.manage("migrate")

    assert site.values(
        "SELECT relnamespace::regnamespace::text FROM pg_class WHERE relname ~ '^job' UNION "
        "SELECT pronamespace::regnamespace::text FROM pg_proc WHERE proname ~ '^pgjobs_'"
    ) == ["pgjobs"]
