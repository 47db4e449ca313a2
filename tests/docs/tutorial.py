"""A reader who follows the tutorial."""

from __future__ import annotations

import re
import signal
from urllib.parse import urlsplit

from tests.docs.blocks import DOCS
from tests.docs.reader import Reader, wait_for

TUTORIAL = DOCS / "start" / "tutorial.md"


class TutorialReader(Reader):
    """Orders books as the tutorial asks for it."""

    def __init__(self, directory):
        super().__init__(directory, "bookshop")
        # The project must get its URL from the tutorial's .env file.
        url = urlsplit(self.environment.pop("DATABASE_URL"))
        self.database_url = url._replace(path=f"/{self.names[1]}").geturl()
        self.worker = None
        self.ordered = 0

    def follow(self, block):
        if block.language == "console":
            for line in block.code.splitlines():
                self.type(line.removeprefix("$ "))
        elif block.caption == ".env":
            self.write(".env", re.sub(r"postgres://\S+", self.database_url, block.code))
        elif block.caption == "In the shell":
            self.run("manage.py", "shell", "--command", block.code)
        else:
            name, _, at_the_end = block.caption.partition(", ")
            self.write(name, block.code, at_the_end=bool(at_the_end))

    def type(self, line):
        program, *arguments = line.split()
        if "pip" in arguments:
            # It is installed, or this test would not run.
            return
        if program == "createdb":
            self.make_database()
        elif arguments[-1] == "runserver":
            self.start_site(*arguments)
            self.order("before there is a worker")
        elif "pgjobs_worker" in arguments:
            self.restart_worker(arguments)
        else:
            self.run(*arguments)

    def restart_worker(self, arguments):
        if self.worker is not None:
            self.worker.send_signal(signal.SIGINT)
            assert self.worker.wait(timeout=30) == 0
        self.worker = self.start(*arguments)
        if self.ordered == 1:
            self.see_receipt(1)
        self.order("another one")
        self.see_receipt(self.ordered)

    def order(self, title):
        self.site.post("/", {"title": title, "email": "reader@example.com"})
        self.ordered += 1

    def see_receipt(self, count):
        wait_for(
            lambda: self.output().count("thank you for ordering") == count, f"receipt {count}"
        )
