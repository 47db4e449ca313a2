"""``make plans`` ships every database function, and leaves those of old processes alone."""

from __future__ import annotations

import shutil

import psycopg
import pytest

from django_pgjobs.store.monitoring.schema import read_schema
from django_pgjobs.store.sql import read_sources
from tests.fixtures.database import database
from tools.plans import PACKAGE, find_unreleased, generate, read_functions, write

pytestmark = pytest.mark.django_db


@pytest.fixture
def empty(conninfo):
    with database(conninfo, "functions", empty=True) as url, psycopg.connect(url) as empty:
        yield empty


@pytest.fixture
def package(tmp_path):
    for folder in ("migrations", "schema", "store"):
        shutil.copytree(
            PACKAGE / folder, tmp_path / folder, ignore=shutil.ignore_patterns("*.pyc")
        )
    return tmp_path


def edit(path, old, new):
    assert old in path.read_text()
    path.write_text(path.read_text().replace(old, new, 1))


def run(connection, *paths):
    """Run scripts, and return the objects that exist afterward."""
    for path in paths:
        connection.execute(path.read_bytes())
    return set(read_schema(connection, "public"))


def test_the_generated_files_are_up_to_date(empty):
    files = generate(empty)

    stale = [path for path, text in files.items() if not path.exists() or path.read_text() != text]

    assert [*stale, *find_unreleased() - files.keys()] == [], "Run make plans."


def test_a_new_parameter_reaches_a_new_insert_function_and_its_callers(empty, package):
    edit(package / "store/enqueue.sql", "0.5", "%(share)s::float8")

    write(empty, package)

    name = read_functions(package)["pgjobs_insert_job"].name
    assert name != read_functions()["pgjobs_insert_job"].name
    sources = read_sources(package / "store")
    call = sources["enqueue/enqueue_job_and_wake"].text
    assert all(part in call for part in (name, "-- share ", "%(share)s::float8"))
    assert name in sources["roles/may_call_insert"].text
    objects = run(empty, *sorted(package.glob("migrations/sql/*.up.sql")))
    assert {name, "pgjobs_insert_job"} <= {one.name for one in objects}


def test_a_fixed_name_is_replaced_in_place_and_can_be_restored(empty, package):
    edit(package / "schema/functions/pgjobs_key.sql", "RETURN key", "RETURN upper(key)")

    write(empty, package)

    *earlier, last = sorted(package.glob("migrations/sql/*.up.sql"))
    before = run(empty, *earlier)
    run(empty, last)
    assert empty.execute("SELECT pgjobs_key('{}', 'a')").fetchone() == ("A=NULL",)
    assert run(empty, last.with_name(last.name.replace(".up.", ".down."))) == before


def test_the_unreleased_migration_moves_behind_a_handwritten_one(empty, package):
    edit(package / "schema/functions/pgjobs_key.sql", "RETURN key", "RETURN upper(key)")
    (package / "migrations/9000_plans.py").touch()
    (package / "migrations/9000_regions.py").touch()

    write(empty, package)

    assert {path.name[:4] for path in find_unreleased(package)} == {"9001"}
    assert '"9000_regions"' in (package / "migrations/9001_plans.py").read_text()
    assert (package / "migrations/0019_plans.py").exists()


def test_a_fixed_name_cannot_get_other_parameters(empty, package):
    edit(package / "schema/functions/room_under_cap.sql", "bigint)", "bigint, queue text)")
    before = find_unreleased(package)

    with pytest.raises(SystemExit, match="room_under_cap"):
        write(empty, package)

    assert find_unreleased(package) == before
