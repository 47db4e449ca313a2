"""Which databases of one server a worker takes for copies. test_servers.py has the others."""

from __future__ import annotations

from contextlib import ExitStack

import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from django_pgjobs.store.copies.installation import identify_tables
from tests.fixtures.database import database

from .databases import dump, execute, is_accepted, restore


@pytest.fixture(autouse=True)
def _own_aliases(db, outside_tests, django_db_blocker):
    with django_db_blocker.unblock():
        yield


@pytest.fixture
def original(conninfo):
    """Return the address of a migrated database that no worker has used."""
    with database(conninfo, "original") as address:
        yield address


@pytest.fixture
def clone(conninfo):
    """Return a function that clones a database, and returns the clone's address."""
    with ExitStack() as stack:

        def clone(address):
            name = f"{name_of(address)}_clone"
            execute(conninfo, f"CREATE DATABASE {name} TEMPLATE {name_of(address)}")
            stack.callback(execute, conninfo, f"DROP DATABASE {name} WITH (FORCE)")
            return make_conninfo(address, dbname=name)

        yield clone


def name_of(address):
    return conninfo_to_dict(address)["dbname"]


def count_origins(address):
    return len(execute(address, "TABLE pgjobs_origin"))


def rewrite_row(address):
    """Give the row another xmin, as a restore does."""
    execute(address, "UPDATE pgjobs_origin SET id = 1")


@pytest.mark.quick
def test_a_clone_of_a_used_database_is_refused_and_the_original_is_not(original, clone):
    assert is_accepted(original)

    copy = clone(original)

    assert not is_accepted(copy)
    # The first refusal has not made it an original, and neither does a name.
    assert not is_accepted(copy, environment="staging")
    assert is_accepted(original)


def test_a_clone_of_a_migrated_template_runs_and_gets_no_mark(original, clone):
    copy = clone(original)

    assert is_accepted(copy)
    # Older releases would refuse a mark, after a rollback.
    assert execute(copy, "TABLE pgjobs_environment") == []


def test_a_site_with_a_mark_moves_without_a_command(original, clone):
    execute(original, "INSERT INTO pgjobs_environment VALUES (1, 'production')")
    assert is_accepted(original, environment="production")

    moved = clone(original)

    assert is_accepted(moved, environment="production")
    execute(moved, "DELETE FROM pgjobs_environment")
    assert is_accepted(moved)


def test_a_rename_and_a_restore_in_place_can_follow_each_other(original, conninfo):
    name = name_of(original)
    assert is_accepted(original)
    rewrite_row(original)
    assert is_accepted(original)
    execute(original, "VACUUM (FULL, FREEZE) pgjobs_origin")

    execute(conninfo, f"ALTER DATABASE {name} RENAME TO {name}_new")
    try:
        renamed = make_conninfo(original, dbname=f"{name}_new")
        assert is_accepted(renamed)
        rewrite_row(renamed)
        assert is_accepted(renamed)
    finally:
        execute(conninfo, f"DROP DATABASE {name}_new WITH (FORCE)")


def test_the_same_name_and_oids_on_another_server_are_a_copy(original):
    assert is_accepted(original)

    execute(original, "UPDATE pgjobs_origin SET cluster_id = '1'")

    assert not is_accepted(original)


@pytest.mark.slow
def test_a_worker_that_connects_during_a_restore_waits_for_its_end(original, conninfo):
    assert is_accepted(original)

    with database(conninfo, "restored", empty=True) as copy:
        for section in ("pre-data", "data", "post-data"):
            with pytest.raises(psycopg.OperationalError, match="pgjobs_origin"):
                is_accepted(copy)
            restore(copy, dump(original, f"--section={section}"))

        assert not is_accepted(copy)


def test_a_test_run_neither_looks_for_a_copy_nor_stores_an_origin(original, clone, monkeypatch):
    assert is_accepted(original)
    copy = clone(original)
    before = execute(copy, "TABLE pgjobs_origin")

    monkeypatch.setattr("django.test.utils._TestState.saved_data", None, raising=False)

    assert is_accepted(copy)
    assert execute(copy, "TABLE pgjobs_origin") == before


def test_the_row_is_written_only_when_it_changes(role, original):
    execute(original, f"GRANT ALL ON pgjobs_origin TO {role}")
    addresses = [original, make_conninfo(original, user=role)]
    assert all(map(is_accepted, addresses))
    version = execute(original, "SELECT xmin::text FROM pgjobs_origin")

    assert all(map(is_accepted, addresses))

    assert execute(original, "SELECT xmin::text FROM pgjobs_origin") == version


def test_processes_with_two_addresses_run_throughout_a_rotation(role, original, settings):
    execute(original, f"GRANT ALL ON pgjobs_origin TO {role}")
    pooled = make_conninfo(original, user=role)
    rotation = [
        (original, "new", ["old"]),
        (pooled, "old", []),
        (original, "new", []),
        (pooled, "new", []),
    ]

    for address, settings.SECRET_KEY, settings.SECRET_KEY_FALLBACKS in rotation:
        assert is_accepted(address)


def test_another_login_and_key_are_refused_until_a_release_without_them_writes_the_row(
    role, original, settings
):
    assert is_accepted(original)
    settings.SECRET_KEY = "staging"
    elsewhere = make_conninfo(original, user=role)
    assert not is_accepted(elsewhere)

    storage_id = "regexp_replace(storage_id, '[0-9]+$', pg_current_xact_id()::xid::text)"
    execute(original, f"UPDATE pgjobs_origin SET storage_id = {storage_id}")

    assert is_accepted(elsewhere)


def test_a_locked_origin_does_not_stop_a_worker(original):
    assert is_accepted(original)
    rewrite_row(original)

    with psycopg.connect(original) as other:
        other.execute("SELECT FROM pgjobs_origin FOR UPDATE")

        assert is_accepted(original)


def test_a_read_only_database_does_not_stop_a_session(original):
    execute(original, f"ALTER DATABASE {name_of(original)} SET default_transaction_read_only = on")

    assert is_accepted(original)


def test_a_role_with_stale_grants_runs_the_original_and_refuses_a_copy(role, original, clone):
    assert is_accepted(make_conninfo(original, user=role))
    assert count_origins(original) == 0

    assert is_accepted(original)
    copy = clone(original)

    assert is_accepted(make_conninfo(original, user=role))
    assert not is_accepted(make_conninfo(copy, user=role))


def test_a_role_that_may_not_read_the_origin_is_not_stopped(role, original):
    assert is_accepted(original)

    execute(original, "REVOKE ALL ON pgjobs_origin FROM PUBLIC")

    assert is_accepted(make_conninfo(original, user=role))


HIDE = "ALTER FUNCTION pg_control_system RENAME TO hidden_control_system"
UNSUPPORTED = """
CREATE FUNCTION public.pg_control_system(OUT system_identifier bigint) LANGUAGE plpgsql
AS $$ BEGIN RAISE feature_not_supported; END $$
"""


@pytest.mark.parametrize(
    "statements",
    [["REVOKE EXECUTE ON FUNCTION pg_control_system FROM PUBLIC"], [HIDE], [HIDE, UNSUPPORTED]],
    ids=["denied", "missing", "unsupported"],
)
def test_a_server_that_hides_its_identifier_is_known_by_its_address(
    role, original, clone, statements
):
    execute(original, *statements, f"GRANT ALL ON pgjobs_origin TO {role}")
    address = make_conninfo(original, user=role)

    assert is_accepted(address)

    assert not is_accepted(make_conninfo(clone(original), user=role))
    rewrite_row(original)
    assert is_accepted(address)
    with psycopg.connect(address, autocommit=True) as connection:
        here = f"{connection.info.host}:{connection.info.port}"
        assert connection.execute("SELECT cluster_id FROM pgjobs_origin").fetchall() == [(here,)]
        # The names of argument files depend on this.
        assert identify_tables(connection).startswith(f"{here}/")
