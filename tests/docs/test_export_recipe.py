"""A customer starts, watches, cancels, restarts and downloads the export of the recipes."""

from __future__ import annotations

import json
import os

import pytest

from .blocks import DOCS
from .recipes import RecipeReader

pytestmark = pytest.mark.slow

#: An upload lasts for as long as the customer's script holds the advisory lock.
STORAGE = """
from django.core.files.storage import FileSystemStorage
from django.db import connection

class SlowStorage(FileSystemStorage):
    def _save(self, name, content):
        connection.cursor().execute("SELECT pg_advisory_xact_lock(1)")
        return super()._save(name, content)
"""

SETTINGS = """
from django.conf import global_settings

MEDIA_ROOT = BASE_DIR / "media"
STORAGES = global_settings.STORAGES | {"default": {"BACKEND": "orders.storage.SlowStorage"}}
DATABASES["default"]["ATOMIC_REQUESTS"] = True
"""

VISIT = """
import json, re
from django.contrib.auth.models import User
from django.db import connection
from django.test import Client
from django.utils.html import strip_tags
from django_pgjobs import operations
from django_pgjobs.models import ActiveJob
from orders.models import Order
from tests.docs.reader import wait_for

def log_in(name):
    client = Client(SERVER_NAME="localhost")
    client.force_login(User.objects.create(username=name, email=f"{name}@example.com"))
    Order.objects.create(title=f"Book of {name}", email=f"{name}@example.com")
    return client

def read(client):
    page = re.sub(r"<noscript.*?</noscript>", "", client.get("/export/").text)
    return " ".join(strip_tags(page).split())

def press(client, button):
    form = re.search(rf'action="(.*?)">.*<button>{button}<', client.get("/export/").text)
    client.post(f"/export/{form[1]}")
    return read(client)

ann = log_in("ann")
bob = log_in("bob")
seen = {}

operations.pause("default")
seen["started"] = press(ann, "Export")
ann.post("/export/start/")
seen["jobs after a double click"] = ActiveJob.objects.count()
seen["early download"] = ann.get("/export/download/").status_code
seen["cancelled"] = press(ann, "Cancel")
seen["jobs after cancelling"] = ActiveJob.objects.count()
operations.resume("default")

connection.cursor().execute("SELECT pg_advisory_lock(1)")
press(ann, "Export")
wait_for(lambda: read(ann) == "1/1 orders Cancel", "the upload")
press(ann, "Cancel")
seen["restarted"] = press(ann, "Export")
connection.cursor().execute("SELECT pg_advisory_unlock(1)")
wait_for(lambda: "Cancel" not in read(ann).split(), "the export's end")
seen["finished"] = read(ann)
seen["file"] = ann.get("/export/download/").getvalue().decode()
seen["another's download"] = bob.get("/export/download/").status_code
print(json.dumps(seen))
"""


def test_a_customer_who_cancels_and_asks_again_gets_one_file(tmp_path):
    reader = RecipeReader(tmp_path)
    reader.environment["PYTHONPATH"] = os.pathsep.join(
        filter(None, [str(DOCS.parent), os.environ.get("PYTHONPATH")])
    )

    with reader.running:
        reader.make_project()
        reader.write("orders/storage.py", STORAGE)
        reader.write("bookshop/settings.py", SETTINGS, at_the_end=True)
        reader.run("manage.py", "makemigrations", "orders")
        reader.run("manage.py", "migrate")
        reader.start("manage.py", "pgjobs_worker")
        seen = json.loads(reader.shell(VISIT))

    assert seen == {
        "started": "Waiting Cancel",
        "jobs after a double click": 1,
        "early download": 404,
        "cancelled": "Export",
        "jobs after cancelling": 0,
        "restarted": "Waiting Cancel",
        "finished": "Download your orders Export",
        "file": "1,Book of ann\r\n",
        "another's download": 404,
    }
    assert len(list(tmp_path.glob("media/exports/*"))) == 1
