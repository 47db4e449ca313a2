"""The sharding page's settings and fan-out recipe, on a site that loses a shard for a while."""

from __future__ import annotations

import json
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection

import psycopg
import pytest
from psycopg import sql

from tests.docs.blocks import DOCS, blocks_of
from tests.fixtures.database import database, url_of
from tests.fixtures.workers import PATIENCE, wait_until
from tests.monitoring.alerts.conftest import smtp
from tools.machine import free_port

from .conftest import make_shard

__all__ = ["smtp"]

pytestmark = pytest.mark.exhaustive

PAGE = DOCS / "operate" / "sharding.md"

#: The page's shards, by number. It puts tenants 7 and 12 on "eu".
ALIASES = ["default", "eu", "bulk"]
SHOPS = [1, 2, 7, 12, 13]

SETTINGS = """
import django
from tests.acceptance.settings import *

TEST_DATABASES = DATABASES
{page}
DATABASES = TEST_DATABASES

INSTALLED_APPS += ["shop"]
ROOT_URLCONF = "shop.urls"
WSGI_APPLICATION = None
DATABASES["default"]["ATOMIC_REQUESTS"] = True
PGJOBS |= {{
    "CURRENT_TENANT": "shop.urls.current_tenant",
    "MIDDLEWARE": ["shop.reports.repeating_parents"],
    # The retries are quick here, and must outlast the outage on a slow machine.
    "DEFAULT_MAX_ATTEMPTS": 1000,
}}
QUEUE = "django_pgjobs.mail.EmailBackend"
if django.VERSION >= (6, 1):
    MAILERS = {{
        "default": {{"BACKEND": QUEUE, "OPTIONS": {{"using": "smtp"}}}},
        "smtp": {{"OPTIONS": {{"host": "127.0.0.1", "port": {port}}}}},
    }}
else:
    EMAIL_BACKEND = QUEUE
    EMAIL_HOST = "127.0.0.1"
    EMAIL_PORT = {port}
"""

MODELS = """
from django.db import models

class Shop(models.Model):
    pass
"""

REPORTS = """
from django.core.mail import send_mail

def mail_report(tenant, day):
    send_mail("Report", day, None, [f"report-{tenant}@example.com"])

def repeating_parents(get_result):
    '''Run each parent again after it has done its work, as a crash would.'''
    def middleware(context):
        result = get_result(context)
        if context.name.endswith("_reports") and context.attempt == 1:
            raise ConnectionError("The worker has crashed.")
        return result
    return middleware
"""

URLS = """
from contextvars import ContextVar
from django.core.mail import send_mail
from django.http import HttpResponse
from django.urls import path

tenant = ContextVar("tenant", default=None)

def current_tenant():
    return tenant.get()

def reset_password(request, shop_id):
    tenant.set(shop_id)
    send_mail("Reset", "A link", None, [f"reset-{shop_id}@example.com"])
    return HttpResponse()

urlpatterns = [
    path("", lambda request: HttpResponse()),
    path("<int:shop_id>/reset/", reset_password),
]
"""


def find_block(words):
    (code,) = [block.code for block in blocks_of(PAGE) if words in block.code]
    return code


@pytest.fixture
def shards(processes, conninfo, django_db_blocker, smtp):
    """Write the site for ``processes``, and return the connection strings of its shards."""
    page = find_block("DATABASE_ROUTERS") + find_block("EMAIL_OPTIONS")
    files = {
        "shop_settings.py": SETTINGS.format(page=page, port=smtp.port),
        "shop/__init__.py": "",
        "shop/jobs.py": find_block("def send_reports"),
        "shop/models.py": MODELS,
        "shop/reports.py": REPORTS,
        "shop/urls.py": URLS,
    }
    (processes.folder / "shop").mkdir()
    for name, text in files.items():
        (processes.folder / name).write_text(text, encoding="utf-8")

    with ExitStack() as stack:
        addresses = {}
        urls = {}
        for number, alias in enumerate(ALIASES):
            addresses[alias] = stack.enter_context(database(conninfo, f"fan_out_{alias}"))
            with django_db_blocker.unblock():
                make_shard(addresses[alias], "new", number)
            with psycopg.connect(addresses[alias]) as connection:
                urls[alias] = url_of(connection)
        processes.environment |= {
            "DJANGO_SETTINGS_MODULE": "shop_settings",
            "PYTHONPATH": str(processes.folder),
            "PGJOBS_TEST_SHARD_URLS": json.dumps(urls),
        }
        yield addresses


@contextmanager
def refusing_connections(connection, address):
    name = psycopg.conninfo.conninfo_to_dict(address)["dbname"]
    allow = sql.SQL("ALTER DATABASE {} ALLOW_CONNECTIONS {}")
    connection.execute(allow.format(sql.Identifier(name), False))
    connection.execute(
        "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE datname = %s", [name]
    )
    yield
    connection.execute(allow.format(sql.Identifier(name), True))


def get_status(port, path):
    """Return the status of a page, or None if the server hasn't started yet."""
    client = HTTPConnection("localhost", port, timeout=PATIENCE)
    with closing(client), suppress(ConnectionRefusedError):
        client.request("GET", path)
        return client.getresponse().status
    return None


def test_a_site_keeps_its_other_pages_and_tenants_and_repeats_nothing(
    processes, connection, shards, smtp
):
    def list_recipients():
        return sorted(mail["To"].partition("@")[0] for mail in smtp.messages)

    def query(alias, text):
        with psycopg.connect(shards[alias]) as shard:
            return shard.execute(text).fetchall()

    with psycopg.connect(shards["default"]) as default:
        default.execute("CREATE TABLE shop_shop AS SELECT unnest(%s::bigint[]) AS id", [SHOPS])
    assert processes.start("pgjobs_schedules", "--sync").wait() == 0
    port = free_port()
    processes.start("runserver", "--noreload", f"127.0.0.1:{port}")
    processes.worker("--maintain")
    wait_until(lambda: get_status(port, "/"), "the site starts")

    with refusing_connections(connection, shards["eu"]):
        assert [get_status(port, path) for path in ("/", "/1/reset/", "/7/reset/")] == [200] * 3
        run = processes.start(
            "pgjobs_schedules", "--run", "shop.jobs.send_reports", "--shard=default"
        )
        assert run.wait() == 0

        waiting = "SELECT DISTINCT payload -> 'shop_ids', attempt > 2 FROM jobs_active"
        wait_until(
            lambda: query("default", waiting) == [([7, 12], True)], "only eu's parents wait"
        )
        assert list_recipients() == ["report-1", "report-13", "report-2", "reset-1", "reset-7"]

    def is_idle():
        return not any(query(alias, "SELECT FROM jobs_active") for alias in [*ALIASES, "default"])

    wait_until(is_idle, "the shard catches up")
    reports = [f"report-{shop}" for shop in SHOPS]
    assert list_recipients() == sorted([*reports, "reset-1", "reset-7"])
