"""Play workloads, each in a new database, with a chosen copy of the package."""

from __future__ import annotations

from contextlib import closing, contextmanager
from itertools import count

import psycopg

from tests.fairness.record import Record
from tests.fairness.workload import LAST_RELEASE
from tests.releases.catalog import RELEASES
from tests.rig.packages import copy_release
from tests.rig.processes import ROOT
from tests.rig.site import Site, own_server


@contextmanager
def player(root, code=ROOT):
    """Yield a function that plays a workload in a new folder of ``root``, and returns a Record."""
    numbers = count(1)
    release = root / "release"
    environment = {"DJANGO_SETTINGS_MODULE": "tests.fairness.settings", LAST_RELEASE: str(release)}

    def site_of(folder, database):
        return Site(folder, server.url(database), environment=environment, code=code)

    def play(workload):
        folder = root / str(next(numbers))
        folder.mkdir()
        workload.save(folder)
        if workload.old_workers and not release.exists():
            copy_release(release, RELEASES[-1].commit)
        admin.execute("DROP DATABASE IF EXISTS site WITH (FORCE)")
        admin.execute("CREATE DATABASE site TEMPLATE migrated")
        site_of(folder, "site").drive("tests.fairness.driver")
        return Record(workload, folder)

    with own_server() as server, psycopg.connect(server.url(), autocommit=True) as admin:
        admin.execute("CREATE DATABASE migrated")
        with closing(site_of(root, "migrated")) as site:
            # Our own settings need a workload.
            site.run("migrate", "--settings", "tests.rig.settings")
        yield play
