"""A database that was copied with Django's or PostgreSQL's tools goes on working."""

from __future__ import annotations

import json
import re

import psycopg
import pytest

from tests.docs.blocks import DOCS, blocks_of
from tests.fixtures.workers import wait_until
from tests.releases.sites import new_site
from tests.tiers import sample
from tools.postgres import PostgresServer

pytestmark = [pytest.mark.exhaustive, pytest.mark.timeout(600)]

LOGICAL = {"wal_level": "logical", "wal_retrieve_retry_interval": 50, "fsync": False}
OF_DJANGO = ("auth_", "django_", "payroll_")


def counts(site):
    """Return how many rows each of our tables has."""
    return {
        name: len(rows) for name, rows in site.rows().items() if not name.startswith(OF_DJANGO)
    }


def copy_runs(site, copy):
    copy.restore(site.client("pg_dump", "--table", "payroll_runs"))


def finish_moved(copy, ids):
    copy.manage("pgjobs_environment", "--clear")
    copy.finish(ids)


def lagging(site):
    return sorted(site.values("SELECT name FROM pgjobs_lagging_sequences()"))


@pytest.mark.slow
@pytest.mark.parametrize("form", sample(["json", "xml"]))
def test_dumpdata_and_loaddata_carry_everything(site, copy, tmp_path, form):
    ids = site.fill()
    # In the copy, migrate gives the declared schedules other ids.
    site.connection.execute("UPDATE cron_schedules SET id = id + 50 WHERE owner <> ''")
    dump = tmp_path / f"dump.{form}"
    without = ("--exclude", "contenttypes", "--exclude", "auth.permission")
    site.manage("dumpdata", "--natural-foreign", *without, "--format", form, "--output", dump)
    copy.manage("migrate")
    copy_runs(site, copy)

    for _ in range(2):
        copy.manage("loaddata", dump)

    assert counts(copy) == counts(site)
    assert lagging(copy) == []
    assert copy.values("SELECT job_names FROM breakers WHERE name = 'bank'") == [
        ["payroll.jobs.transfer"]
    ]
    finish_moved(copy, ids)


def test_a_dump_of_the_data_alone_keeps_the_order_of_groups(site, copy):
    ids = site.fill()
    # As when the space of deleted rows was used again.
    site.connection.execute(
        "UPDATE job_places SET job_id = job_id WHERE job_id = %s", [ids["post 2"]]
    )
    copy.restore(site.client("pg_dump", "--schema-only"))

    copy.restore(site.client("pg_dump", "--data-only"))

    finish_moved(copy, ids)


def contents(site):
    # A restore flattens the nested ANDs of a check constraint.
    return re.sub("[()]", "", "".join(site.schema())), counts(site)


def test_the_guides_step_lets_a_backup_replace_an_existing_database(site, tmp_path):
    blocks = [block.code for block in blocks_of(DOCS / "operate/backups.md")]
    (drop_keys,) = [code for code in blocks if "DROP CONSTRAINT" in code]
    (add_keys,) = [code for code in blocks if "ADD PRIMARY KEY" in code]
    site.manage("migrate")
    site.manage("pgjobs_maintain", "--once")
    assert counts(site)["cron_schedules"]
    before, dump = contents(site), tmp_path / "dump"
    site.client("pg_dump", "--format=custom", "--file", dump)
    script = site.client("pg_dump", "--clean", "--if-exists")
    site.connection.execute(drop_keys + add_keys)
    assert contents(site) == before

    for restore in (
        lambda: site.client("pg_restore", "--clean", "--if-exists", "--single-transaction", dump),
        lambda: site.restore(script),
    ):
        site.connection.execute(
            "DELETE FROM cron_schedules; CREATE TABLE newer PARTITION OF jobs_completed "
            "FOR VALUES FROM ('2999-01-01') TO ('2999-01-02')"
        )
        site.connection.execute(drop_keys)

        restore()

        assert contents(site) == before


def forget_origin(copy):
    """Maintenance and the doctor refuse a database that they recognize as a copy."""
    copy.connection.execute("DELETE FROM pgjobs_origin")


def by_maintenance(copy):
    forget_origin(copy)
    copy.manage("pgjobs_maintain", "--once")


def by_accepting_the_move(copy):
    copy.manage("pgjobs_environment", "--clear")


def by_migrate(copy):
    copy.manage("migrate")


def by_sqlsequencereset(copy):
    copy.connection.execute(copy.manage("sqlsequencereset", "django_pgjobs"))


def by_the_doctor(copy):
    assert "pgjobs_environment --clear" in copy.manage("pgjobs_doctor", "--json", fails=True)
    forget_origin(copy)
    checks = json.loads(copy.manage("pgjobs_doctor", "--json", fails=True))["checks"]
    (check,) = [check for check in checks if check["id"] == "sequences"]
    copy.connection.execute(check["findings"][0]["steps"][0]["sql"])


@pytest.mark.parametrize(
    "repair",
    sample(
        [by_maintenance, by_accepting_the_move, by_migrate, by_sqlsequencereset, by_the_doctor]
    ),
)
def test_a_copy_without_sequences_is_repaired(site, copy, repair):
    ids = site.fill()
    # Epochs move on while vacuum is held back.
    site.connection.execute("UPDATE jobs_active SET epoch = 9")
    lines = site.client("pg_dump").splitlines(keepends=True)
    ours = ("jobs_", "job_", "cron_", "enqueue_", "admin_audit")
    starts = tuple(f"SELECT pg_catalog.setval('public.{name}" for name in ours)
    copy.restore("".join(line for line in lines if not line.startswith(starts)))
    assert {"jobs_fence", "jobs_id", "jobs_place", "cron_schedules_id_seq"} <= set(lagging(copy))

    repair(copy)

    assert copy.values("SELECT DISTINCT epoch FROM jobs_active WHERE status = 'pending'") == [1]
    assert lagging(copy) == []
    finish_moved(copy, ids)


@pytest.fixture
def replicated():
    """Return a filled site, an empty copy of its schema, and a function that links them."""
    with (
        PostgresServer.ephemeral(settings=LOGICAL) as server,
        new_site(server.url(), "from") as site,
        new_site(server.url(), "to") as copy,
    ):
        ids = site.fill()
        copy.restore(site.client("pg_dump", "--schema-only"))

        def subscribe(options=""):
            site.connection.execute(f"CREATE PUBLICATION everything FOR ALL TABLES {options}")
            # Within one server, CREATE SUBSCRIPTION cannot create its slot itself.
            site.connection.execute(
                "SELECT pg_create_logical_replication_slot('copy', 'pgoutput')"
            )
            source = psycopg.sql.quote(server.url(site.connection.info.dbname))
            copy.connection.execute(
                f"CREATE SUBSCRIPTION copy CONNECTION {source} PUBLICATION everything "
                "WITH (create_slot = false)"
            )
            syncing = "SELECT srrelid FROM pg_subscription_rel WHERE srsubstate <> 'r'"
            wait_until(lambda: not copy.values(syncing), "all tables are copied")

        try:
            yield site, copy, ids, subscribe
        finally:
            copy.connection.execute("DROP SUBSCRIPTION IF EXISTS copy")


@pytest.mark.parametrize(
    ("options", "creates"),
    sample([("", False), ("WITH (publish_via_partition_root = true)", True)]),
)
def test_logical_replication_survives_new_days(replicated, options, creates):
    site, copy, ids, subscribe = replicated
    subscribe(options)
    partitions = "SELECT count(*) FROM pg_inherits"
    (before,) = site.values(partitions)
    later = "UPDATE jobs_completed SET completed_at = now() + interval '9 days' WHERE id = %s"
    site.connection.execute(later, [ids["cancelled"]])
    site.settings = "PGJOBS['PARTITIONS_AHEAD'] = 10"

    site.manage("pgjobs_maintain", "--once")
    site.connection.execute(later, [ids["completed"]])

    assert (site.values(partitions) != [before]) == creates
    arrived = "SELECT count(*) FROM jobs_completed WHERE completed_at > now() + interval '8 days'"
    wait_until(lambda: copy.values(arrived) == [2], "both jobs arrive")
    copy.connection.execute("DROP SUBSCRIPTION copy")
    copy.connection.execute(copy.manage("sqlsequencereset", "django_pgjobs", "auth"))
    copy.connection.execute("SELECT setval('payroll_runs_id_seq', 1000)")
    finish_moved(copy, ids)


def test_the_doctor_names_a_publication_until_ddl_is_turned_on_or_off(site):
    site.manage("migrate")
    site.connection.execute("CREATE PUBLICATION everything FOR ALL TABLES")
    site.run("from payroll.jobs import pay; pay.enqueue(label='one')")
    site.connection.execute("CREATE TABLE payroll_runs (label text)")
    site.manage("pgjobs_worker", "--until-empty")

    def findings(ddl):
        site.settings = f"PGJOBS['MAINTENANCE_DDL'] = {ddl}"
        site.manage("pgjobs_maintain", "--once")
        checks = json.loads(site.manage("pgjobs_doctor", "--json", fails=True))["checks"]
        health = site.manage("pgjobs_health", fails=True)
        found = {check["id"] for check in checks if check["findings"]}
        return found & {"partitions", "publications"}, "DEFAULT partition" in health

    assert findings(None) == ({"partitions", "publications"}, True)
    assert findings(False) == (set(), False)
    assert site.values("SELECT count(*) FROM jobs_completed_default") == [1]
    assert findings(True) == (set(), False)
    assert site.values("SELECT count(*) FROM jobs_completed_default") == [0]


def test_flush_empties_every_table(site):
    site.fill()

    site.manage("flush", "--no-input")

    # What the code declares is written again.
    assert {name for name, rows in counts(site).items() if rows} == {
        "cron_schedules",
        "job_hooks",
        "pgjobs_declarations",
    }
