"""The README's project, with its settings unchanged, through the incidents of ordinary life."""

from __future__ import annotations

import socket
from urllib.parse import urlsplit

import psycopg
import pytest

from tools.pgbouncer import PgBouncer

from .reader import Reader, quickstart_blocks, wait_for

pytestmark = pytest.mark.exhaustive

MODELS = """
from django.db import models

class Order(models.Model):
    title = models.TextField()
"""

JOBS = """
import socket
from .models import Order

@job
def send_receipts():
    socket.create_connection({address}).close()
    return len(Order.objects.all()), "sent"
"""

SCHEDULE = """
@job(every="1s")
def tick(): ...
"""


class Owner(Reader):
    """Deploys the project, and looks at its database."""

    def set_up(self):
        self.make_database()
        url = urlsplit(self.maintenance)._replace(path=f"/{self.names[1]}").geturl()
        self.environment["DATABASE_URL"] = url
        self.database = self.running.enter_context(psycopg.connect(url, autocommit=True))
        self.worker = None
        self.run("-m", "django", "startproject", "mysite", ".")
        self.run("manage.py", "startapp", "orders")
        for block in quickstart_blocks(self.directory):
            if block.language != "console":
                self.copy(block)
        self.write("orders/models.py", MODELS)
        self.run("manage.py", "makemigrations")

    def move_behind_pooler(self):
        pooler = PgBouncer(self.environment["DATABASE_URL"], settings={"default_pool_size": 4})
        pooled = self.running.enter_context(pooler.running())
        self.environment["DATABASE_URL"] = pooled.url(self.names[1])

    def restart_worker(self):
        """Return what the new worker has logged until its start."""
        if self.worker:
            self.worker.terminate()
            assert self.worker.wait() == 0
        before = len(self.output()) if self.worker else 0
        self.worker = self.start("manage.py", "pgjobs_worker")
        wait_for(lambda: "worker started" in self.output()[before:], "the worker starts")
        return self.output()[before:]

    def enqueue(self, count):
        calls = f"for _ in range({count}): send_receipts.enqueue(); pack_order.enqueue(items=0)"
        self.run("manage.py", "shell", "-c", f"from orders.jobs import *\n{calls}")

    def count(self, rows):
        return self.database.execute(f"SELECT count(*) FROM {rows}").fetchone()[0]

    def skip_delays(self, *, until_claims=1_000):
        """Skip the retry delays, until each job has finished or was claimed that often."""
        left = f"job_name !~ 'tick' AND claims < {until_claims}"

        def is_done():
            self.database.execute(
                "UPDATE jobs_active SET scheduled_at = now() WHERE id IN (SELECT id FROM "
                f"jobs_active WHERE {left} AND scheduled_at > now() FOR UPDATE SKIP LOCKED)"
            )
            return not self.count(f"jobs_active WHERE {left} OR status = 'running'")

        wait_for(is_done, "the jobs run")

    def problems_after_ten_minutes(self):
        self.database.execute(
            "UPDATE jobs_active SET created_at = created_at - interval '10 min', "
            "started_at = started_at - interval '10 min' WHERE status IN ('failed', 'retryable')"
        )
        program = "from django_pgjobs.monitoring import *; print(health())"
        return self.run("manage.py", "shell", "-c", program)

    def wait_for_schedule(self):
        (now,) = self.database.execute("SELECT now()").fetchone()
        ticks = f"jobs_completed WHERE job_name ~ 'tick' AND created_at > '{now}'"
        wait_for(lambda: self.count(ticks), "the schedule fires")


@pytest.mark.timeout(600)
def test_no_job_dies_and_nothing_stalls_unreported(tmp_path, pgbouncer):
    owner, jobs = Owner(tmp_path, "first_month"), tmp_path / "orders/jobs.py"
    with owner.running, socket.socket() as mail_server:
        mail_server.bind(("127.0.0.1", 0))
        owner.set_up()
        without_schedule = jobs.read_text() + JOBS.format(address=mail_server.getsockname())
        jobs.write_text(without_schedule + SCHEDULE)
        owner.run("manage.py", "migrate")
        owner.restart_worker()

        # The mail server is down for ten attempts, or about eight minutes.
        owner.enqueue(20)
        owner.skip_delays(until_claims=10)
        assert "'kind': 'failing'" in owner.problems_after_ten_minutes()
        mail_server.listen(1_000)
        owner.skip_delays()

        # A release adds a column and drops the schedule. Its worker starts before migrate.
        jobs.write_text(without_schedule + "\n@job\ndef tick(): ...")
        owner.write("orders/models.py", MODELS + "    gift = models.TextField(null=True)\n")
        owner.run("manage.py", "makemigrations")
        owner.restart_worker()
        owner.enqueue(20)
        owner.skip_delays(until_claims=4)
        assert owner.count("jobs_active WHERE job_name ~ 'receipts' AND attempt = 0") == 20
        assert "orders.0002_order_gift" in owner.problems_after_ten_minutes()
        owner.run("manage.py", "migrate")
        owner.skip_delays()

        # Its code is rolled back, without migrate. The worker says how to restore the schedule.
        jobs.write_text(without_schedule + SCHEDULE)
        owner.write("orders/models.py", MODELS)
        (tmp_path / "orders/migrations/0002_order_gift.py").unlink()
        assert "orders.jobs.tick. If this is the latest code" in owner.restart_worker()
        owner.run("manage.py", "pgjobs_schedules", "--sync")
        owner.wait_for_schedule()

        # The host hands out a pooled URL.
        owner.move_behind_pooler()
        before = len(owner.output())
        owner.restart_worker()
        owner.enqueue(20)
        owner.skip_delays()
        owner.wait_for_schedule()
        assert owner.output()[before:].count("pooler") == 1
        assert "prepared statement" not in owner.output()[before:]

        assert "'severity': 'error'" not in owner.problems_after_ten_minutes()
        assert owner.count("jobs_completed WHERE job_name !~ 'tick'") == 120
        assert owner.count("jobs_completed WHERE status <> 'completed'") == 0
