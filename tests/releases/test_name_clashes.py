"""A project may have a table with one of our names: migrate says so, and the remedies work."""

from __future__ import annotations

import re
from textwrap import indent

import pytest

from tests.docs.blocks import DOCS, blocks_of
from tests.releases.catalog import RELEASES
from tests.tiers import sample

pytestmark = [pytest.mark.exhaustive, pytest.mark.timeout(600)]

BLOCKS = [block.code for block in blocks_of(DOCS / "reference/name-clashes.md")]
OWN_SCHEMA, MOVE_FORMAT_1 = (
    code for code in BLOCKS if "= pgjobs, public" in code or "SET SCHEMA" in code
)
(RENAME,) = (code for code in BLOCKS if "ALTER INDEX" in code)
THEIRS = "CREATE TABLE limits (amount integer); CREATE TABLE job_status (name text)"


def give_own_schema(site):
    site.connection.execute(re.sub(r"\bshop\b", site.connection.info.dbname, OWN_SCHEMA))
    site.connection.execute("SET search_path = pgjobs, public")


def add_app(site, folder, table, managed=True):
    """Give the project a model, whose migration runs after ours."""
    (folder / "shop").mkdir(exist_ok=True)
    (folder / "shop/__init__.py").touch()
    (folder / "shop/models.py").write_text(
        "from django.db import models\n"
        "class Theirs(models.Model):\n"
        f"    class Meta: db_table, managed = {table!r}, {managed}\n"
    )
    site.path, site.settings = [folder], "INSTALLED_APPS += ['shop']"
    site.manage("makemigrations", "shop", "--skip-checks")


@pytest.mark.exhaustive
def test_every_clash_is_named_and_a_schema_of_our_own_ends_it(site):
    site.manage("migrate", "auth")
    site.connection.execute(THEIRS)

    output = site.manage("migrate", fails=True)

    assert "public.limits" in output
    assert "public.job_status" in output
    assert "Traceback" not in output
    assert site.values("SELECT to_regclass('jobs_active')") == [None]
    give_own_schema(site)
    site.finish(site.fill())
    assert site.values("SELECT count(*) FROM public.limits") == [0]


def test_format_1_beside_a_table_that_format_2_needs(code_of, site):
    site.connection.execute("CREATE TABLE limits (amount integer)")
    ids = site.fill(code_of(RELEASES[0]))
    before = site.schema()

    assert "public.limits" in site.manage("migrate", fails=True)

    assert site.schema() == before
    give_own_schema(site)
    site.connection.execute(MOVE_FORMAT_1)
    site.manage("migrate")
    site.finish(ids)


@pytest.mark.parametrize(
    ("theirs", "named"),
    sample(
        [
            ("CREATE SEQUENCE jobs_id", "jobs_id"),
            ("CREATE TYPE job_status AS ENUM ('new')", "job_status"),
            ("CREATE TABLE t (a int); CREATE INDEX breakers_open ON t (a)", "breakers_open"),
            ("CREATE FUNCTION time_ago(interval) RETURNS int RETURN 1", "time_ago"),
        ]
    ),
)
def test_other_kinds_of_objects_are_named_too(site, theirs, named):
    site.connection.execute(theirs)

    output = site.manage("migrate", fails=True)

    assert named in output
    assert "Traceback" not in output


def test_a_model_that_has_no_table_yet_is_named_before_anything_is_migrated(site, tmp_path):
    add_app(site, tmp_path, "job_status")

    output = site.manage("migrate", fails=True)

    assert "shop.Theirs" in output
    assert "Traceback" not in output
    assert site.rows() == {}


def test_our_schema_may_not_hide_the_table_of_a_model(site, tmp_path):
    site.manage("migrate", "auth")
    site.connection.execute("CREATE TABLE limits (id bigint)")
    give_own_schema(site)
    add_app(site, tmp_path, "limits", managed=False)

    assert "public.limits" in site.manage("migrate", fails=True)

    add_app(site, tmp_path, '"public"."limits"', managed=False)
    site.manage("migrate")
    assert site.run("from shop.models import *; print(list(Theirs.objects.all()))") == "[]\n"


def test_a_worker_refuses_to_start_where_a_table_hides_one_of_ours(site):
    site.manage("migrate", "auth")
    site.connection.execute("CREATE TABLE limits (amount integer)")
    give_own_schema(site)
    site.manage("migrate")
    site.settings = "DATABASES['default']['OPTIONS'] = {'options': '-c search_path=public,pgjobs'}"

    assert "public.limits" in site.manage("pgjobs_worker", "--until-empty", fails=True)


def test_roles_are_granted_in_a_schema_of_our_own(site, role):
    site.manage("migrate", "auth")
    give_own_schema(site)
    site.manage("migrate")

    site.connection.execute(site.manage("pgjobs_roles", "--worker", role))

    query = "SELECT has_table_privilege(%s, %s, 'SELECT')"
    for table in ("public.django_migrations", "pgjobs.jobs_active"):
        assert site.values(query, role, table) == [True]
    site.connection.execute(f"DROP OWNED BY {role}")


def test_a_copy_that_has_lost_its_search_path_gets_a_clear_error(site, copy):
    site.manage("migrate", "auth")
    give_own_schema(site)
    site.manage("migrate")
    copy.restore(site.client("pg_dump"))

    output = copy.manage("migrate", fails=True)

    assert "search_path" in output
    assert "Traceback" not in output


def test_renaming_a_managed_model_ends_the_clash(site, tmp_path):
    add_app(site, tmp_path, "limits")
    migrations = tmp_path / "shop/migrations"
    site.settings += "; INSTALLED_APPS.remove('django_pgjobs')"
    site.manage("migrate", "shop", "--skip-checks")
    add_app(site, tmp_path, "shop_limits")
    (rename,) = migrations.glob("0002*.py")
    rename.write_text(rename.read_text() + indent(RENAME, "    "))

    site.manage("migrate")

    assert site.values("SELECT to_regclass('shop_limits_pkey')::text") == ["shop_limits_pkey"]


@pytest.mark.parametrize("forgotten", ["true", "name LIKE '0055%'"])
def test_our_tables_without_their_history_are_no_clash(site, forgotten):
    site.manage("migrate")
    site.connection.execute(
        f"DELETE FROM django_migrations WHERE app = 'django_pgjobs' AND {forgotten}"
    )

    output = site.manage("migrate", "--fake-initial", fails=True)

    assert "migrate django_pgjobs --fake" in output
    site.manage("migrate", "django_pgjobs", "--fake")
    site.finish(site.fill())


def test_faking_is_not_advised_for_older_tables(site):
    site.manage("migrate", "django_pgjobs", "0001_squashed_0054")
    site.connection.execute("DELETE FROM django_migrations WHERE app = 'django_pgjobs'")

    output = site.manage("migrate", fails=True)

    assert "older than this release" in output
    assert "--fake" not in output
    assert "Rename" not in output
