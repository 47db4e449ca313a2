"""A backup replaces an existing database after django-dbbackup has announced the restore.

The package is reduced to its signal here. tests/tour runs the real one.
"""

from __future__ import annotations

from datetime import date, timedelta

import pytest

from django_pgjobs.store.ddl import read_ddl
from django_pgjobs.store.maintenance.partitions import PARTITIONED, create_partition
from django_pgjobs.store.maintenance.restores import list_partition_keys

pytestmark = pytest.mark.exhaustive

ANNOUNCE = """
import logging, sys
from dbbackup.signals import pre_restore
from django.db import connections, transaction
logging.basicConfig(stream=sys.stdout)
with transaction.atomic():
    for alias in connections:
        pre_restore.send(None, database_name=alias)
    transaction.set_rollback(True)
"""


@pytest.fixture(autouse=True)
def signals(site, tmp_path):
    path = tmp_path / "dbbackup/signals.py"
    path.parent.mkdir()
    path.write_text("from django.dispatch import Signal\npre_restore = Signal()")
    site.path.append(tmp_path)
    site.settings = "INSTALLED_APPS += ['dbbackup']\n"
    return path


def add_day(site, day):
    for table in PARTITIONED:
        create_partition(
            site.connection, table=table, day=date(2020, 1, day), lock_timeout=timedelta(0)
        )


@pytest.mark.exhaustive
def test_a_backup_replaces_a_database_with_other_partitions(site, tmp_path):
    site.settings += "DATABASES['default']['AUTOCOMMIT'] = False"
    site.connection.execute(read_ddl())
    add_day(site, 1)
    add_day(site, 2)
    # An earlier restore was not confirmed, so the backup has renamed keys.
    site.run(ANNOUNCE)
    keys, dump = sorted(list_partition_keys(site.connection)), tmp_path / "dump"
    assert [name[-5:] for _, _, name in keys] == ["_pkey"] * 6
    site.client("pg_dump", "--format=custom", "--file", dump)
    site.connection.execute("DROP TABLE jobs_completed_20200101, job_attempts_20200101")
    add_day(site, 3)

    site.run(ANNOUNCE)
    site.client("pg_restore", "--clean", "--if-exists", "--single-transaction", dump)

    assert sorted(list_partition_keys(site.connection)) == keys


def test_an_empty_missing_or_sqlite_database_does_not_stop_the_restore(site):
    site.settings += (
        "DATABASES['lite'] = {'ENGINE': 'django.db.backends.sqlite3', 'NAME': ':memory:'}\n"
        "DATABASES['missing'] = DATABASES['default'] | {'NAME': 'not_created_yet'}"
    )

    log = site.run(ANNOUNCE)

    assert log.count("WARNING") == 1
    assert "'missing'" in log


def test_only_a_version_without_signals_gets_the_warning(site, signals):
    check = "from django.core.checks import run_checks; print(run_checks())"
    assert "pgjobs.W012" not in site.run(check)

    signals.unlink()

    assert "pgjobs.W012" in site.run(check)
