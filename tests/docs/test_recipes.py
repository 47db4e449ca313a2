"""Add the recipes to the tutorial's project, run a worker, and check what each one promises."""

from __future__ import annotations

import json

import pytest

from .recipes import RecipeReader

pytestmark = pytest.mark.slow

LOG_IN = """
from django.contrib.auth.models import User
from django.test import Client

ann, bob = Client(SERVER_NAME="localhost"), Client(SERVER_NAME="localhost")
ann.force_login(User.objects.get_or_create(username="ann")[0])
bob.force_login(User.objects.get_or_create(username="bob")[0])
"""

USE_THE_SHOP = """
import io, zipfile
from django_pgjobs import enqueue
from orders.jobs import guess_genre, send_receipt
from orders.models import Order

Order.objects.bulk_create([Order(title="Emma", email="ANN@example.com") for _ in range(1001)])
good = io.BytesIO()
with zipfile.ZipFile(good, "w") as archive:
    for name in "abc":
        archive.writestr(name, "text")
good.seek(0)
ann.post("/manuscripts/", {"file": [good, io.BytesIO(b"corrupt")]})
bob.post("/manuscripts/", {"file": io.BytesIO(b"not for ann")})
for title in "abc":
    guess_genre.enqueue(title=title)
enqueue("manage.clearsessions", {})
send_receipt.using(max_attempts=1).enqueue(order_id=7)
"""


def test_the_recipes_do_what_they_say(tmp_path):
    reader = RecipeReader(tmp_path)

    with reader.running:
        backfill, migrate, statuses, show, debug, redrive = reader.make_project()
        reader.console(migrate)
        reader.shell(LOG_IN + USE_THE_SHOP + backfill)
        assert not (tmp_path / "loads").exists()

        log = reader.work()

        assert reader.select("job_name FROM cron_schedules") == ["manage.clearsessions"]
        completed = {one["job_name"] for one in log if one.get("outcome") == "completed"}
        assert "manage.clearsessions" in completed
        assert reader.select("DISTINCT email FROM orders_order") == ["ann@example.com"]
        response = reader.shell(LOG_IN + 'print(ann.get("/manuscripts/").text)')
        assert json.loads(response) == json.loads(statuses)
        # Once in the worker, and once in the command's own process.
        assert (tmp_path / "loads").read_text().split() == ["loaded"] * 2
        predictions = [one["job_name"] for one in log if one["name"] == "genres"]
        assert predictions == ["orders.jobs.guess_genre"] * 3

        (dead,) = [one for one in log if one.get("outcome") == "failed"]
        assert dead["levelname"] == "ERROR"
        assert "Traceback" in dead["message"]
        assert "ConnectionError" in reader.console(show.replace("42", str(dead["job_id"])))
        assert "(Pdb) 7\n" in reader.shell(debug, typed="p order_id\ncontinue\n")
        reader.console(redrive)
        assert dead["job_id"] in reader.select("id FROM jobs_active")
