"""A site without ENVIRONMENT is copied or moved, and its real processes start on the result."""

from __future__ import annotations

import subprocess

import pytest

from tests.fixtures.database import url_of
from tests.fixtures.workers import wait_until
from tests.releases.catalog import RELEASES, extract
from tests.releases.sites import new_site
from tools.pgbouncer import PgBouncer

from .databases import names_commands

pytestmark = [pytest.mark.exhaustive, pytest.mark.timeout(600)]

DRAIN = ("pgjobs_worker", "--until-empty")

EMBEDDED = """
import django; django.setup()
import threading
from django.core.signals import request_started
from django_pgjobs.embedded import run_worker_here

run_worker_here()
request_started.send(None)
threading.Event().wait()
"""


@pytest.fixture
def site(db, conninfo):
    with new_site(conninfo, "site") as site:
        site.connection.execute("CREATE TABLE payroll_runs (label text)")
        yield site


@pytest.fixture
def copy(db, conninfo):
    with new_site(conninfo, "copy") as site:
        yield site


def enqueue(site, label, tenant=0, **options):
    source = f"from payroll.jobs import pay; pay.using(tenant={tenant}).enqueue(label={label!r})"
    site.run(source, **options)


def runs(site):
    return sorted(site.values("SELECT label FROM payroll_runs"))


def use(site):
    """Migrate, run a worker, and leave a job waiting."""
    site.manage("migrate")
    site.manage(*DRAIN)
    enqueue(site, "waiting")


def assert_refused(site, *command):
    assert names_commands(site.manage(*command, fails=True))
    assert runs(site) == []


@pytest.mark.slow
def test_a_dump_runs_nothing_until_it_replaces_the_original(site, copy):
    use(site)

    copy.restore(site.client("pg_dump"))

    assert_refused(copy, "pgjobs_worker")
    enqueue(copy, "meanwhile")
    copy.manage("pgjobs_environment", "--clear")
    copy.manage(*DRAIN)
    assert runs(copy) == ["meanwhile", "waiting"]


def test_every_command_refuses_a_copy_until_it_is_adopted(site, copy):
    use(site)
    copy.restore(site.client("pg_dump"))

    with copy.start("-m", "django", "migrate", stderr=subprocess.PIPE) as migrate:
        assert names_commands(migrate.stderr.read())
    assert migrate.returncode == 0
    for command in ("pgjobs_maintain", "pgjobs_maintain --once", "pgjobs_health", "pgjobs_doctor"):
        assert_refused(copy, *command.split())
    assert_refused(copy, "pgjobs_worker", "--processes=2")

    copy.manage("pgjobs_adopt_copy", "--no-input")
    enqueue(copy, "own")
    copy.manage(*DRAIN)
    site.manage(*DRAIN)
    assert (runs(copy), runs(site)) == (["own"], ["waiting"])


def test_an_embedded_worker_resumes_by_itself_after_a_move(site, copy, tmp_path):
    use(site)
    copy.restore(site.client("pg_dump"))
    log = tmp_path / "log"

    with log.open("w") as stream, copy.start("-c", EMBEDDED, stderr=stream) as web:
        try:
            wait_until(lambda: names_commands(log.read_text()), "it refuses")
            assert runs(copy) == []

            copy.manage("pgjobs_environment", "--clear")

            wait_until(lambda: runs(copy) == ["waiting"], "the job runs")
        finally:
            web.kill()


def test_loaddata_makes_a_copy_except_in_the_original(site, copy, tmp_path):
    use(site)
    fixture = tmp_path / "jobs.json"
    site.manage("dumpdata", "django_pgjobs", "--output", fixture)
    copy.connection.execute("CREATE TABLE payroll_runs (label text)")
    copy.manage("migrate")
    copy.manage(*DRAIN)

    for target in (site, copy):
        target.manage("loaddata", fixture)

    assert_refused(copy, *DRAIN)
    site.manage(*DRAIN)
    assert runs(site) == ["waiting"]


def test_a_flushed_copy_is_a_new_database(site, copy):
    use(site)
    copy.restore(site.client("pg_dump"))

    copy.manage("flush", "--no-input")

    enqueue(copy, "own")
    copy.manage(*DRAIN)
    assert runs(copy) == ["own"]


def test_the_last_release_runs_before_and_after_the_origin_is_stored(site, copy, tmp_path):
    old = extract(RELEASES[-1], tmp_path)
    site.manage("migrate", code=old)
    enqueue(site, "before", code=old)
    site.manage(*DRAIN, code=old)

    site.manage("migrate")

    # No worker of this release has started yet.
    copy.restore(site.client("pg_dump", "--exclude-table-data=payroll_runs"))
    assert_refused(copy, *DRAIN)
    enqueue(site, "rolled back", code=old)
    site.manage(*DRAIN, code=old)
    enqueue(site, "upgraded")
    site.manage(*DRAIN)
    assert runs(site) == ["before", "rolled back", "upgraded"]


def test_behind_pgbouncer(site, copy, pgbouncer):
    with PgBouncer(url_of(site.connection), settings={"default_pool_size": 3}).running() as pooler:
        for one in (site, copy):
            url = pooler.url(one.connection.info.dbname)
            one.settings = f"DATABASES['default'] = environ.Env().db_url_config({url!r})"
        use(site)

        copy.restore(site.client("pg_dump"))

        assert_refused(copy, *DRAIN)
        copy.manage("pgjobs_environment", "--clear")
        for one in (site, copy):
            one.manage(*DRAIN)
            assert runs(one) == ["waiting"]
            stored = one.values("SELECT storage_id LIKE concat('%/', xmin) FROM pgjobs_origin")
            assert stored == [True]


def test_one_of_two_shards_is_moved(site, copy, conninfo):
    def connect_eu(shard):
        site.settings = (
            f"DATABASES['eu'] = environ.Env().db_url_config({url_of(shard.connection)!r})\n"
            "DATABASE_ROUTERS = ['django_pgjobs.routers.PgJobsRouter']\n"
            "PGJOBS['SHARDS'] = {'eu': {'NUMBER': 3, 'TENANTS': [7]}}"
        )

    with new_site(conninfo, "eu") as eu:
        connect_eu(eu)
        site.manage("migrate", "--database=eu")
        use(site)
        enqueue(site, "abroad", tenant=7)
        copy.restore(eu.client("pg_dump"))

    connect_eu(copy)

    assert_refused(site, *DRAIN)
    assert "--shard" in site.manage("pgjobs_adopt_copy", "--no-input", fails=True)
    site.manage("pgjobs_environment", "--clear")
    site.manage(*DRAIN)
    assert runs(site) == ["abroad", "waiting"]
