"""A new project with django-tenants and the code of the guide: each job runs in its schema."""

from __future__ import annotations

import ast

import pytest

from tools.interpreters import find_python

from .blocks import DOCS, blocks_of
from .reader import Stranger

SETTINGS = """
DATABASES = {"default": {
    "ENGINE": "django_tenants.postgresql_backend", "CONN_MAX_AGE": None, "NAME": "tenants"}}
DATABASE_ROUTERS = ["django_tenants.routers.TenantSyncRouter"]
SHARED_APPS = ["django_tenants", *INSTALLED_APPS, "django_pgjobs", "customers"]
TENANT_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "shop"]
INSTALLED_APPS = [*SHARED_APPS, "shop"]
TENANT_MODEL = "customers.Customer"
TENANT_DOMAIN_MODEL = "customers.Domain"
"""

CUSTOMERS = """
from django_tenants.models import DomainMixin, TenantMixin

class Customer(TenantMixin):
    auto_create_schema = True

class Domain(DomainMixin):
    pass
"""

FURTHER_JOB = """
@job
def name_session():
    with connection.cursor() as cursor:
        cursor.execute("SELECT current_schema(), pg_backend_pid()")
        return list(cursor.fetchone())

@job(on_failure=name_session, max_attempts=1, unique_by=[])
def fail():
    from django_pgjobs import Cancel
    raise Cancel("Not today.")
"""

ENQUEUE = """
from customers.models import Customer
from django_tenants.utils import schema_context
from shop.jobs import build_reports, fail, name_session

build_reports.enqueue()
for name in ("acme", "bolt"):
    Customer.objects.create(schema_name=name)
for name in ("acme", "bolt", "acme"):
    with schema_context(name):
        name_session.enqueue()
        fail.enqueue()
"""

RESETTING = """
DATABASES["default"]["CONN_MAX_AGE"] = 0
TENANT_LIMIT_SET_CALLS = True
"""

ENQUEUE_MORE = """
from django_tenants.utils import schema_context
from shop.jobs import name_session

for name in ["acme", "acme", "bolt", "public"] * 3:
    with schema_context(name):
        name_session.enqueue()
"""

RESULTS = """
from django_pgjobs.models import CompletedJob

for name in ("build_report", "name_session"):
    jobs = CompletedJob.objects.filter(job_name=f"shop.jobs.{name}").order_by("id")
    print([job.result for job in jobs])
"""

pytestmark = pytest.mark.exhaustive


@pytest.mark.timeout(600)
def test_jobs_run_in_the_schema_of_their_tenant(wheel, tmp_path):
    developer = Stranger(tmp_path, "tenants", find_python(("3.13", "3.12", "3.11", "3.14")))
    blocks = {b.caption: b.code for b in blocks_of(DOCS / "guide" / "tenants.md")}

    def shell(code):
        return developer.run("manage.py", "shell", "--verbosity", "0", "--command", code)

    with developer.running:
        developer.install(wheel, "psycopg[binary]", "django-tenants>=4")
        developer.run("-m", "django", "startproject", "mysite", ".")
        developer.write("customers/models.py", CUSTOMERS)
        developer.write("shop/tenants.py", blocks["shop/tenants.py"])
        developer.write("shop/jobs.py", blocks["shop/jobs.py"] + FURTHER_JOB)
        settings = SETTINGS + blocks["mysite/settings.py, at the end"]
        developer.write("mysite/settings.py", settings, at_the_end=True)
        developer.make_database()
        developer.run("manage.py", "makemigrations", "customers")
        developer.run("manage.py", "migrate_schemas", "--shared")
        shell(ENQUEUE)

        developer.run("manage.py", "pgjobs_worker", "--until-empty", "--concurrency", "1")

        reports, sessions = map(ast.literal_eval, shell(RESULTS).splitlines())
        assert sorted(reports) == ["Report of acme", "Report of bolt"]
        schemas = [schema for schema, _ in sessions]
        assert schemas[:3] == ["acme", "bolt", "acme"]
        # The hooks of a job that is unique within each tenant.
        assert sorted(schemas[3:]) == ["acme", "bolt"]
        # The path that django-tenants sets is no reason to reconnect.
        assert len({pid for _, pid in sessions}) == 1

        # A reset session has lost the path that django-tenants remembers having set.
        developer.write("mysite/settings.py", RESETTING, at_the_end=True)
        shell(ENQUEUE_MORE)
        developer.run("manage.py", "pgjobs_worker", "--until-empty", "--concurrency", "1")

        later = ast.literal_eval(shell(RESULTS).splitlines()[1])[len(sessions) :]
        assert [schema for schema, _ in later] == ["acme", "acme", "bolt", "public"] * 3
        assert len({pid for _, pid in later}) < len(later)
