"""Follow the production checklist with the tutorial's project, until an alert arrives."""

from __future__ import annotations

import json
import subprocess

import pytest
from django.core.management import call_command

from tests.docs.tutorial import TUTORIAL, TutorialReader
from tests.monitoring.alerts.conftest import web

from .blocks import DOCS, blocks_of
from .reader import wait_for

__all__ = ["web"]

CHECKLIST = DOCS / "start" / "production.md"

pytestmark = pytest.mark.slow


class Operator(TutorialReader):
    """Also does the platform's part: runs the Procfile."""

    def __init__(self, directory):
        super().__init__(directory)
        self.reports = {}
        # gunicorn puts its control socket there.
        self.environment |= {"HOME": str(directory), "XDG_RUNTIME_DIR": str(directory)}

    def make_project(self):
        self.make_database()
        call_command("startproject", "bookshop", str(self.directory))
        self.write("orders/__init__.py", "")
        for block in blocks_of(TUTORIAL):
            if "." in block.caption:
                self.follow(block)
        self.run("manage.py", "makemigrations", "orders")

    def follow(self, block):
        if block.language == "sql":
            self.execute(block.code.replace(*self.names))
        elif block.caption == "Procfile":
            self.deploy(**dict(line.split(": ") for line in block.code.splitlines()[1:]))
        else:
            super().follow(block)

    def deploy(self, release, web, worker):
        self.write("bookshop/settings.py", 'PGJOBS["ALERT_INTERVAL"] = 1', at_the_end=True)
        self.type(release)
        self.start("-m", *web.split(), f"--bind=127.0.0.1:{self.port}")
        self.start(*worker.split()[1:])
        wait_for(self._answers, "the website answers")
        self.order("Emma")
        self.see_receipt(1)

    def type(self, line):
        if not line.endswith(("pgjobs_health", "pgjobs_doctor")):
            super().type(line)
            return
        # Their exit codes also depend on what other tests are doing to the server.
        done = subprocess.run(
            [self.python, *line.split()[1:], "--json"],
            cwd=self.directory,
            env=self.environment,
            stdout=subprocess.PIPE,
            check=False,
        )
        self.reports[line.split()[-1]] = json.loads(done.stdout)


def test_the_checklist_leads_to_a_site_with_alerts(tmp_path, web):
    operator = Operator(tmp_path)
    operator.environment |= {"ALERT_WEBHOOK_URL": web.url, "ALERT_HEARTBEAT_URL": web.url}
    operator.environment["ALERT_ADMIN_URL"] = admin = f"http://127.0.0.1:{operator.port}/admin/"

    with operator.running:
        operator.make_project()
        for block in blocks_of(CHECKLIST):
            operator.follow(block)

        wait_for(lambda: "send_receipt job is dead" in "".join(web.texts), "the alert")

    findings = {one["id"]: one["findings"] for one in operator.reports["pgjobs_doctor"]["checks"]}
    assert findings["timeouts"] == []
    assert "test alert" in "".join(web.texts)
    assert web.pings
    assert (tmp_path / "staticfiles/pgjobs/operations.css").exists()
    assert admin in "".join(web.texts)
