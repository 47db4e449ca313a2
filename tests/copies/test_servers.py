"""What a worker makes of a database after a dump, a restore, a failover or pg_upgrade."""

from __future__ import annotations

import pytest

from django_pgjobs.store.ddl import read_ddl
from tests.rig.processes import wait_until
from tools.postgres import PostgresServer
from tools.postgres_binaries import run_as_server

from .databases import dump, execute, is_accepted, restore

pytestmark = [pytest.mark.exhaustive, pytest.mark.timeout(600)]

FAST = {"fsync": False}

OIDS = "SELECT oid, 'pgjobs_origin'::regclass::oid FROM pg_database WHERE datname = 'shop'"

DROP_KEYS = (
    "ALTER TABLE jobs_completed DROP CONSTRAINT jobs_completed_pkey",
    "ALTER TABLE job_attempts DROP CONSTRAINT job_attempts_pkey",
)


@pytest.fixture
def server(db, outside_tests, django_db_blocker):
    """Return a server whose database "shop" a worker has used."""
    logical = FAST | {"wal_level": "logical"}
    with django_db_blocker.unblock(), PostgresServer.ephemeral(settings=logical) as server:
        execute(create_shop(server), read_ddl())
        assert is_accepted(server.url("shop"))
        yield server


def create_shop(server):
    execute(server.url(), "DROP DATABASE IF EXISTS shop WITH (FORCE)", "CREATE DATABASE shop")
    return server.url("shop")


def test_a_dump_on_another_server_is_refused(server):
    with PostgresServer.ephemeral(settings=FAST) as other:
        restore(create_shop(other), dump(server.url("shop")))

        assert not is_accepted(other.url("shop"))


@pytest.mark.parametrize("options", [[], ["--single-transaction"]])
def test_a_dump_of_a_restored_production_is_refused_although_the_oids_match(server, options):
    with (
        PostgresServer.ephemeral(settings=FAST) as production,
        PostgresServer.ephemeral(settings=FAST) as staging,
    ):
        restore(create_shop(production), dump(server.url("shop")), *options)
        execute(production.url("shop"), "DELETE FROM pgjobs_origin")
        assert is_accepted(production.url("shop"))

        restore(create_shop(staging), dump(production.url("shop")), *options)

        assert execute(staging.url("shop"), OIDS) == execute(production.url("shop"), OIDS)
        assert not is_accepted(staging.url("shop"))


def test_a_restore_over_the_original_runs(server):
    shop = server.url("shop")
    script = dump(shop, "--clean", "--if-exists")
    execute(shop, *DROP_KEYS)

    restore(shop, script)

    assert is_accepted(shop)


def test_a_restore_after_dropdb_runs(server):
    script = dump(server.url("shop"))

    restore(create_shop(server), script)

    assert is_accepted(server.url("shop"))


def test_a_promoted_standby_runs_but_a_dump_that_lacks_its_address_does_not(server):
    earlier = dump(server.url("shop"))
    with server.standby() as standby:
        standby.promote()

        assert is_accepted(standby.url("shop"))
        later = dump(standby.url("shop"))
        restore(create_shop(standby), later)
        assert is_accepted(standby.url("shop"))
        # This is also what staging looks like, on a server from production's machine image.
        restore(create_shop(standby), earlier)
        assert not is_accepted(standby.url("shop"))


def test_a_disk_copy_is_refused_with_another_key_but_not_during_a_rotation(server, settings):
    production_key = settings.SECRET_KEY
    with server.standby() as snapshot:
        snapshot.promote()
        settings.SECRET_KEY = "staging"

        assert not is_accepted(snapshot.url("shop"))
        assert is_accepted(server.url("shop"))
        settings.SECRET_KEY_FALLBACKS = [production_key]
        assert is_accepted(snapshot.url("shop"))


def test_a_blue_green_upgrade_runs_although_a_worker_has_connected_meanwhile(server):
    blue = server.url("shop")
    execute(blue, "CREATE PUBLICATION switch FOR TABLE pgjobs_origin, queue_config")
    with PostgresServer.ephemeral(settings=FAST) as upgraded:
        with server.standby() as clone:
            clone.promote()
            upgrade(clone, upgraded)
        green = upgraded.url("shop")
        subscribe = f"CONNECTION '{blue}' PUBLICATION switch WITH (copy_data = false)"
        execute(green, f"CREATE SUBSCRIPTION switch {subscribe}")
        assert is_accepted(blue)
        execute(blue, "INSERT INTO queue_config (queue_name) VALUES ('last')")
        wait_until(lambda: execute(green, "TABLE queue_config"), "green has caught up")
        execute(green, "DROP SUBSCRIPTION switch")

        assert is_accepted(green)


def test_an_upgraded_server_runs_and_so_does_its_next_backup(server):
    identifier = "SELECT system_identifier FROM pg_control_system()"
    before = execute(server.url(), identifier)
    with PostgresServer.ephemeral(settings=FAST) as upgraded:
        upgrade(server, upgraded)
        assert execute(upgraded.url(), identifier) != before

        assert is_accepted(upgraded.url("shop"))

        script = dump(upgraded.url("shop"))
        restore(create_shop(upgraded), script)
        assert is_accepted(upgraded.url("shop"))


def upgrade(old, new):
    """Run pg_upgrade from one server to another of the same version."""
    if not (new._binaries / "pg_upgrade").exists():
        pytest.skip("This build of PostgreSQL has no pg_upgrade.")
    for server in (old, new):
        server.stop()
        # Only the server's account can reach a socket in the data directory.
        rules = server.data_dir / "pg_hba.conf"
        rules.write_text(f"local all all trust\n{rules.read_text()}")
    command = [
        f"{new._binaries}/pg_upgrade",
        *(f"--old-bindir={old._binaries}", "--username=postgres", "--no-sync"),
        *(f"--old-datadir={old.data_dir}", f"--new-datadir={new.data_dir}"),
    ]
    # It puts its sockets and scripts in the working directory.
    done = run_as_server(["sh", "-c", 'cd "$0" && exec "$@"', str(new.data_dir), *command])
    assert done.returncode == 0, done.stdout
    # The roles come with their passwords.
    new._password_path.write_text(old._password_path.read_text())
    new.start()
