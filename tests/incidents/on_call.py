"""The operator who is on call for a site with short targets and intervals."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable
from threading import Event
from time import monotonic
from typing import Any

from tests.incidents.browser import Shown
from tests.incidents.site import CREATE_OPERATOR, PATIENCE, Site
from tests.rig.processes import Process

#: In seconds. Apart from the target, these are about a fifth of the defaults.
TARGET = 10
PGJOBS = {
    "JOB_MODULES": ["tests.incidents.jobs"],
    "RELEASE": "1.0",
    "ALERT_INTERVAL": 2,
    "HEARTBEAT_INTERVAL": 4,
    "LEASE_DURATION": 14,
    "REAPER_INTERVAL": 1,
    "BACKOFF_BASE": 0.5,
}

#: How many intervals to wait for a surplus email. An alert that is held back takes up to nine.
_LINGER = 10

_IMPORTS = """
from django_pgjobs import enqueue_batch, enqueue_many, operations
from tests.incidents.jobs import *
"""


class OnCall:
    """Reads the overview and the mailbox, and does what they say."""

    def __init__(self, site: Site) -> None:
        self.site = site
        self.shell(f"{CREATE_OPERATOR}operations.set_target('default', {TARGET})")
        self.start_admin()

    def start_admin(self) -> None:
        self.browser = self.site.admin()
        self.url = self.browser.origin

    def shell(self, code: str) -> None:
        """Run the site's own code, which sees its jobs and ``operations``."""
        self.site.run("shell", "--command", _IMPORTS + code)

    def deploy(self, worker: Process, release: str, *options: str) -> Process:
        """Replace a worker with one that runs another release."""
        self.site.pgjobs["RELEASE"] = release
        new = self.site.worker(*options)
        worker.terminate()
        assert worker.wait(PATIENCE) == 0
        return new

    def wait(self, condition: Callable[[], Any], what: str) -> Any:
        """Return the first true value of ``condition``, which may be as costly as a page."""
        deadline = monotonic() + PATIENCE
        while not (value := condition()):
            assert monotonic() < deadline, f"Waited in vain for {what}: {self.site.subjects}"
            Event().wait(1)
        return value

    def alerted(self, words: str) -> None:
        """Wait for the alert, which must have these words in its subject."""
        self.wait(lambda: self.site.subjects, "an alert")
        assert words in self.site.subjects[0]

    def first_problem(self, words: str) -> Shown:
        """Return the first problem on the overview, whose title must have these words."""
        problems = self.wait(self.browser.problems, "a problem on the overview")
        print("overview:", *(one.text for one in problems), sep="\n  ")
        assert words in problems[0].title
        return problems[0]

    def paged(self, words: str, *, sleeps: bool = True) -> Shown:
        """Wait for the alert, stay asleep while no other one may come, and open the overview."""
        self.alerted(words)
        if sleeps:
            self.linger()
        assert len(self.site.subjects) == 1, self.site.subjects
        return self.first_problem(words)

    def press(self, problem: Shown, label: str, **typed: str) -> None:
        """Press the button of a problem, and fill in the confirmation if it has one."""
        self.browser.press(label, problem.item)
        if label.endswith("…"):
            self.browser.submit(**typed)

    def command(self, problem: Shown, name: str) -> list[str]:
        """Return the arguments of a command, as the problem states them."""
        stated = re.search(rf"manage\.py ({name}(?: --[\w-]+ [\w.]*\w)*)", problem.text)
        assert stated, problem.text
        return shlex.split(stated[1])

    def linger(self) -> None:
        """Let time pass: only that can show that no further email is coming."""
        Event().wait(_LINGER * self.site.pgjobs["ALERT_INTERVAL"])

    def count(self, status: str, name: str = "") -> int:
        """Return the number of jobs with a status whose name ends in ``name``."""
        return self.site.value(
            "SELECT count(*) FROM (SELECT status, job_name FROM jobs_active UNION ALL "
            "SELECT status, job_name FROM jobs_completed) AS job "
            "WHERE status::text = %s AND job_name LIKE %s",
            status,
            f"%{name}",
        )

    def recovered(self, *, completed: int, name: str = "", escalations: int = 0) -> None:
        """Check that the work gets done, all is well, and the alert has its one recovery."""
        self.wait(lambda: self.count("completed", name) >= completed, f"{completed} jobs")
        self.wait(lambda: self.site.subjects[1 + escalations :], "a recovery")
        self.linger()
        print("emails:", *self.site.subjects, sep="\n  ")
        assert [one.text for one in self.browser.problems()] == []
        assert self.browser.page.select("#problems > li.pg-completed")
        are_recoveries = [one.startswith("Resolved: ") for one in self.site.subjects]
        assert are_recoveries == [False] * (1 + escalations) + [True]
