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

@job(unique_by="payee", unique_for="30 days")
def pay(payee): ...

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

EARLIER_PAYMENT = """
from django_tenants.utils import schema_context
from shop.jobs import pay

with schema_context("acme"):
    pay.enqueue("acme")
"""

# Before it, the job with the key was stored without a schema and a tenant.
LATER_PAYMENTS = """
from django.contrib.auth.models import User
from django.db import connection
from django_pgjobs import tenant_number
from django_pgjobs.operations.access.tenants import tenant_scope
from django_tenants.utils import schema_context
from shop.jobs import pay

with connection.cursor() as cursor:
    cursor.execute("UPDATE jobs_completed SET meta = meta - 'data'")
pay.enqueue("any")
for name in ("acme", "bolt"):
    with schema_context(name):
        print(pay.enqueue(name).created, pay.enqueue("any").created, bool(pay.find(payee=name)))
        assert list(tenant_scope(User(is_superuser=True))) == [tenant_number(name)]
assert tenant_scope(User(is_superuser=True)) is None
"""

SCHEDULES = """
from django_pgjobs.operations import put_schedule, run_schedule
from shop.jobs import name_session

for tenant in ("bolt", 7, "nobody"):
    run_schedule(put_schedule(name_session, name="yearly", cron="0 0 1 1 *", tenant=tenant).pk)
"""

RESULTS = """
from django_pgjobs.models import CompletedJob

for name in ("build_report", "name_session"):
    jobs = CompletedJob.objects.filter(job_name=f"shop.jobs.{name}").order_by("id")
    print([job.result for job in jobs])
"""

pytestmark = pytest.mark.slow


@pytest.mark.timeout(600)
def test_jobs_run_in_the_schema_of_their_tenant(wheel, tmp_path):
    developer = Stranger(tmp_path, "tenants", find_python(("3.13", "3.12", "3.11", "3.14")))
    blocks = {b.caption: b.code for b in blocks_of(DOCS / "guide" / "django-tenants.md")}

    def shell(code):
        return developer.run("manage.py", "shell", "--verbosity", "0", "--command", code)

    with developer.running:
        developer.install(wheel, "psycopg[binary]", "django-tenants>=4")
        developer.run("-m", "django", "startproject", "mysite", ".")
        developer.write("customers/models.py", CUSTOMERS)
        developer.write("shop/jobs.py", blocks["shop/jobs.py"] + FURTHER_JOB)
        developer.write("mysite/settings.py", SETTINGS, at_the_end=True)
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

        shell(SCHEDULES)
        developer.run("manage.py", "pgjobs_worker", "--until-empty", "--concurrency", "1")

        scheduled = ast.literal_eval(shell(RESULTS).splitlines()[1])[-3:]
        assert sorted(schema for schema, _ in scheduled) == ["bolt", "public", "public"]

        # The site's own setting wins. Without it, the key of that job still counts.
        developer.write(
            "mysite/settings.py", "\nPGJOBS = {'CURRENT_TENANT': None}", at_the_end=True
        )
        shell(EARLIER_PAYMENT)
        developer.run("manage.py", "pgjobs_worker", "--until-empty")
        developer.write("mysite/settings.py", "\ndel PGJOBS", at_the_end=True)

        assert shell(LATER_PAYMENTS).splitlines()[:2] == ["False True True", "True True True"]
