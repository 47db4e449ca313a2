"""Follow the README's quickstart word for word in a new environment, with the built wheel."""

from __future__ import annotations

import re
import shlex
from urllib.parse import urlsplit

import pytest

from tools.interpreters import find_python

from .reader import DJANGOS, Stranger, quickstart_blocks, wait_for

pytestmark = pytest.mark.slow


class Newcomer(Stranger):
    """Types each command of the README and copies each file."""

    def __init__(self, directory, wheel, django, python):
        super().__init__(directory, "mysite", python)
        self.wheel, self.django = wheel, django
        # The README must say itself how to reach the server.
        for name in ("DATABASE_URL", "PGHOST", "PGPORT", "PGUSER", "PGPASSWORD"):
            del self.environment[name]

    def follow(self, block):
        if block.language == "console":
            for line in block.code.splitlines():
                self.type(*shlex.split(line.removeprefix("$ ")))
        else:
            self.copy(block)

    def type(self, program, *arguments):
        match program, *arguments:
            case "python", "-m", "pip", "install", ".", *others:
                # The wheel that pip would build of the clone.
                self.install(self.wheel, f"django=={self.django}.*", *others)
            case "createdb", "--host", _, "--username", _, "mysite":
                self.make_database()
            case "export", "DATABASE_URL=postgres://myuser:mypassword@localhost:5432/mysite":
                # With the reader's own host, user and password.
                url = urlsplit(self.maintenance)._replace(path=f"/{self.names[1]}")
                self.environment["DATABASE_URL"] = url.geturl()
            case "python", "manage.py", "runserver":
                self.start_site(*arguments)
            case "python", "manage.py", "pgjobs_worker", *_:
                self.start(*arguments)
                self.order()
            case "python", *_:
                print(self.run(*arguments))
            case _:
                pytest.fail(f"What does {program} do?")

    def order(self):
        """See the bar move, and then what the job has returned."""
        assert "<form" in self.site.get("/order/")
        page = self.site.post("/", {}).partition(str(self.port))[2]
        address = re.search(r'"(/jobs/progress/[^"]+)"', self.site.get(page))[1]
        wait_for(lambda: "items packed" in self.site.get(address), "the progress bar moves")
        wait_for(lambda: "Your order is on its way." in self.site.get(page), "the order is packed")


@pytest.mark.timeout(600)
@pytest.mark.parametrize("django", ["5.2", pytest.param("6.1", marks=pytest.mark.exhaustive)])
def test_the_readme_leads_to_a_job_a_test_and_a_progress_bar(django, wheel, tmp_path):
    python = find_python(DJANGOS[django])
    if python is None:
        pytest.skip(f"Django {django} needs Python {' or '.join(DJANGOS[django])}.")
    newcomer = Newcomer(tmp_path, wheel, django, python)

    with newcomer.running:
        for block in quickstart_blocks(tmp_path):
            newcomer.follow(block)
        assert newcomer.run("manage.py", "check") == (
            "System check identified no issues (0 silenced).\n"
        )
