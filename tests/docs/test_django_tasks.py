"""The shop of the tasks guide has no ``@job``, and runs on both PostgreSQL and SQLite."""

from __future__ import annotations

import json
import os
import subprocess
import sys

import pytest

from tests.settings import TASKS_FRAMEWORK

from .blocks import DOCS, blocks_of
from .reader import Reader

pytestmark = pytest.mark.slow

#: The parts of the site that the page leaves to its reader. Its blocks are appended.
FILES = {
    "manage.py": """
import os, sys
from django.core.management import execute_from_command_line

os.environ["DJANGO_SETTINGS_MODULE"] = "settings"
execute_from_command_line(sys.argv)
""",
    "settings.py": """
import os

SECRET_KEY = "for-tests-only"
ALLOWED_HOSTS = ["testserver"]
ROOT_URLCONF = "shop.urls"
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "shop"]
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
]
SESSION_ENGINE = "django.contrib.sessions.backends.signed_cookies"
STATIC_URL = "static/"
TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}]
DATABASES = {"default": {"ENGINE": os.environ["ENGINE"], "NAME": "shop"}}
""",
    "shop/__init__.py": "",
    "shop/models.py": """
from django.db import models

class Order(models.Model):
    user_id = models.IntegerField()
    exports = models.IntegerField(default=0)
""",
    "shop/tasks.py": """
from .models import Order

def add_to_export(order):
    order.exports += 1
    order.save()
""",
    "shop/views.py": """
from django.shortcuts import redirect, render
from .tasks import export_orders
""",
    "shop/urls.py": """
from django.apps import apps
from django.urls import include, path
from . import views

urlpatterns = [path("start/", views.start_export), path("", views.show_export, name="export")]
if apps.is_installed("django_pgjobs"):
    urlpatterns.append(path("jobs/", include("django_pgjobs.urls")))
""",
}

START = """
import json
from django.contrib.auth.models import User
from django.core.management import call_command
from django.test import Client
from shop.models import Order
from shop.tasks import delete_old_carts, export_orders, sync_contact

call_command("migrate", run_syncdb=True, verbosity=0)
user = User.objects.create(username="ann")
Order.objects.bulk_create([Order(user_id=user.pk), Order(user_id=user.pk), Order(user_id=7)])
seen = {}
"""

ON_SQLITE = """
results = [export_orders.enqueue(user.pk), sync_contact.enqueue(1), delete_old_carts.enqueue(30)]
seen["results"] = [result.return_value for result in results]
"""

ON_POSTGRESQL = """
from django_pgjobs import operations
from django_pgjobs.models import CompletedJob, CronSchedule
from django_pgjobs.testing import run_jobs

client = Client()
client.force_login(user)
client.post("/start/")
client.post("/start/")
seen["has_bar"] = "/jobs/" in client.get("/").text
operations.run_schedule(CronSchedule.objects.get().pk)
result = export_orders.enqueue(8)
export_orders.enqueue(7)
{cancel}
for contact_id in range(101):
    sync_contact.enqueue(contact_id)
run_jobs()
seen["page"] = client.get("/").text.strip()
completed = CompletedJob.objects.filter(status="completed")
tasks = (delete_old_carts, export_orders, sync_contact)
seen["runs"] = [completed.of_job(task).count() for task in tasks]
"""

FAIL_ONCE = """
from django_pgjobs.models import CompletedJob
from django_pgjobs.testing import run_jobs

run_jobs(raise_errors=False)
print(list(CompletedJob.objects.values_list("status", "attempt", "error_class")))
"""

#: What the guide's fragments take from their surroundings.
FRAGMENT_NAMES = """
from typing import Any

from django.db import transaction
from django.shortcuts import redirect, render

basket: Any
orders: Any
Order: Any
add_to_export: Any
DATABASES: dict[str, Any]
INSTALLED_APPS: list[Any]
TASKS: dict[str, Any]
"""

END = """
seen["exports"] = list(Order.objects.order_by("pk").values_list("exports", flat=True))
print(json.dumps(seen))
"""

BLOCKS = list(blocks_of(DOCS / "guide" / "django-tasks.md"))


@pytest.fixture
def shop(tmp_path):
    """Return a reader who has copied the guide's files."""
    reader = Reader(tmp_path, "shop")
    reader.environment["PYTHONPATH"] = os.pathsep.join(
        filter(None, [str(DOCS.parent), os.environ.get("PYTHONPATH")])
    )
    for path, code in FILES.items():
        reader.write(path, code)
    for block in BLOCKS:
        # The plain block of views.py is a fragment.
        if block.caption.startswith(("shop/", "settings.py")) and block.caption != "shop/views.py":
            code = block.code.partition("\n")[2].replace("django.tasks", TASKS_FRAMEWORK)
            reader.write(block.caption.partition(",")[0], code, at_the_end=True)
    with reader.running:
        yield reader


def play(shop, engine, program):
    shop.environment["ENGINE"] = f"django.db.backends.{engine}"
    printed = shop.run("manage.py", "shell", "--no-imports", "--command", START + program + END)
    return json.loads(printed.splitlines()[0])


def test_the_shop_runs_on_postgresql(shop):
    shop.make_database()
    (cancel,) = [block.code for block in BLOCKS if "cancel(result)" in block.code]

    assert play(shop, "postgresql", ON_POSTGRESQL.format(cancel=cancel)) == {
        "has_bar": True,
        "page": "Exported 2 orders.",
        "runs": [1, 1, 100],
        "exports": [1, 1, 0],
    }


def test_the_shop_runs_on_sqlite(shop):
    assert play(shop, "sqlite3", ON_SQLITE) == {"results": [2, None, None], "exports": [1, 1, 0]}


def test_the_checklists_test_of_alerts_works_for_a_task(shop):
    shop.make_database()
    shop.environment["ENGINE"] = "django.db.backends.postgresql"
    failing = "@task\ndef confirm(order_id):\n    Order.objects.get(pk=order_id)\n"
    shop.write("shop/tasks.py", failing, at_the_end=True)
    checklist = blocks_of(DOCS / "start" / "production.md")
    (code,) = [block.code for block in checklist if block.caption == "In the shell"]
    code = code.replace("orders.jobs.send_receipt", "shop.tasks.confirm")
    shop.run("manage.py", "migrate", "--run-syncdb")

    printed = shop.run("manage.py", "shell", "--no-imports", "--command", code + FAIL_ONCE)

    assert "[('dead', 1, 'shop.models.Order.DoesNotExist')]" in printed


@pytest.mark.exhaustive
@pytest.mark.timeout(900)
def test_the_snippets_pass_mypy(tmp_path):
    pytest.importorskip("mypy_django_plugin")
    snippets = [block.code for block in BLOCKS if block.language == "python"]
    # They form one module here, so they needn't import each other.
    code = "\n".join(snippets).replace("from .tasks import", "# from .tasks import")
    module = tmp_path / "snippets.py"
    module.write_text(FRAGMENT_NAMES + code, encoding="utf-8")
    # The guide's functions have no annotations, which our own configuration requires.
    lenient = ["--allow-untyped-defs", "--allow-untyped-calls"]

    done = subprocess.run(
        [sys.executable, "-m", "mypy", *lenient, module],
        cwd=DOCS.parent,
        capture_output=True,
        text=True,
        check=False,
    )

    assert done.returncode == 0, done.stdout + done.stderr
