"""Follow the page for small sites in a new environment, with the built wheel."""

from __future__ import annotations

import re
import shlex
import signal
import textwrap
from urllib.parse import urlsplit

import psycopg
import pytest

from tests.monitoring.alerts.conftest import smtp, web
from tools.interpreters import find_python

from .blocks import DOCS, blocks_of
from .reader import DJANGOS, Stranger, wait_for

__all__ = ["smtp", "web"]

PAGE = DOCS / "start" / "small-site.md"

pytestmark = pytest.mark.exhaustive

#: The part of the site that the page leaves to its reader.
URLS = """
from django.core.mail import send_mail
from django.db import transaction
from django.http import HttpResponse
from django.middleware.csrf import get_token
from django.urls import path

from members.jobs import make_thumbnail
from members.models import Photo

def upload(request):
    if request.method == "POST":
{view}
        send_mail("Thank you for the photo", "", None, ["member@example.com"])
    return HttpResponse(f'<input name="csrfmiddlewaretoken" value="{{get_token(request)}}">')

urlpatterns = [path("", upload)]
"""

#: The smallest image that is also text: a gray pixel, as a portable graymap.
PHOTO = "P2 1 1 255 128\n"


class Owner(Stranger):
    """Types each command of the page and copies each file. Also does the part of systemd."""

    def __init__(self, directory, wheel, django, python, *, smtp_port, heartbeat_url):
        super().__init__(directory, "club", python)
        self.wheel, self.django = wheel, django
        del self.environment["DATABASE_URL"]
        # gunicorn puts its control socket there.
        self.environment |= dict.fromkeys(("HOME", "XDG_RUNTIME_DIR"), str(directory))
        self.environment["GUNICORN_CMD_ARGS"] = f"--bind=127.0.0.1:{self.port}"
        self.variables = {
            "DATABASE_URL": urlsplit(self.maintenance)._replace(path=f"/{self.names[1]}").geturl(),
            "ALLOWED_HOSTS": "127.0.0.1",
            "SMTP_URL": f"smtp://127.0.0.1:{smtp_port}",
            "ALERT_HEARTBEAT_URL": heartbeat_url,
        }
        self.unit = ""
        self.development = ""
        self.server = None

    def follow(self, block):
        _, _, versions = block.caption.partition(", on Django ")
        if block.language == "console":
            for line in block.code.splitlines():
                self.type(*shlex.split(line.removeprefix("$ ")))
        elif block.caption == ".env":
            variables = dict(line.split("=") for line in block.code.splitlines()[1:])
            assert self.variables.keys() <= variables.keys()
            variables |= self.variables
            self.write(".env", "\n".join(map("=".join, variables.items())))
        elif block.caption == ".env, in development":
            self.development = re.sub("postgres://.*", self.variables["DATABASE_URL"], block.code)
        elif block.language == "ini":
            self.unit = block.code
        elif block.caption.startswith("In the view"):
            self.write("club/urls.py", URLS.format(view=textwrap.indent(block.code, " " * 8)))
        elif not versions or self.django in versions:
            self.copy(block)

    def type(self, program, *arguments):
        match program, *arguments:
            case "python", "-m", "pip", "install", ".", *others:
                self.install(self.wheel, f"django=={self.django}.*", *others)
            case "createdb", *_, "club":
                self.make_database()
            case "sudo", "systemctl", "enable", "--now", "club":
                self.write("club/settings.py", 'PGJOBS["ALERT_INTERVAL"] = 1', at_the_end=True)
                self.start_service()
            case "python", *_:
                self.run(*arguments)
            case _:
                pytest.fail(f"What does {program} do?")

    def start_service(self):
        for arguments in re.findall(r"^ExecStartPre=\S+/python (.+)", self.unit, re.M):
            self.run(*arguments.split())
        (arguments,) = re.findall(r"^ExecStart=\S+/python (.+)", self.unit, re.M)
        self.server = self.start(*arguments.split())

    def reload_service(self):
        *commands, last = re.findall(r"^ExecReload=\S+ (.+)", self.unit, re.M)
        for arguments in commands:
            self.run(*arguments.split())
        assert last == "-HUP $MAINPID"
        self.server.send_signal(signal.SIGHUP)

    def develop(self):
        self.write(".env", self.development)
        self.server = self.start("manage.py", "runserver", str(self.port))
        wait_for(self._answers, "the website answers")

    def stop_service(self):
        self.server.terminate()
        assert self.server.wait(timeout=60) == 0

    def query(self, statement):
        with psycopg.connect(self.variables["DATABASE_URL"]) as connection:
            return connection.execute(statement).fetchall()

    def see_job(self, name, count):
        def has_run():
            return len(re.findall(rf"INFO job completed: .*{name} ", self.output())) == count

        wait_for(has_run, f"{name} has run {count} time(s)")

    def move_to_a_separate_worker(self):
        command = re.search(r"`python (manage.py pgjobs_worker.*?)`", PAGE.read_text("utf-8"))[1]
        self.start(*command.split())
        self.stop_service()
        for name, last in (("club/wsgi.py", "run_worker_here()"), ("gunicorn.conf.py", "def ")):
            kept, _, _ = (self.directory / name).read_text(encoding="utf-8").partition(last)
            self.write(name, kept)
        self.start_service()


@pytest.fixture(params=DJANGOS)
def owner(request, wheel, tmp_path, smtp, web):
    django = request.param
    python = find_python(DJANGOS[django])
    if python is None:
        pytest.skip(f"Django {django} needs Python {' or '.join(DJANGOS[django])}.")
    return Owner(tmp_path, wheel, django, python, smtp_port=smtp.port, heartbeat_url=web.url)


@pytest.mark.timeout(900)
def test_in_development_the_site_serves_localhost_and_sends_nothing(owner, smtp, web):
    with owner.running:
        for block in blocks_of(PAGE):
            if "systemctl" not in block.code:
                owner.follow(block)
        owner.run("manage.py", "migrate")
        owner.develop()

        owner.site.upload("/", "image", PHOTO)

        owner.see_job("send_email", 1)
        assert "Subject: Thank you" in owner.output()
        assert not smtp.messages
        assert not web.pings


@pytest.mark.timeout(900)
def test_the_page_leads_to_a_site_with_mail_a_command_and_thumbnails(owner, tmp_path, smtp, web):
    def has_mail(address, text):
        return any(one["To"] == address and text in one.as_string() for one in smtp.messages)

    with owner.running:
        for block in blocks_of(PAGE):
            owner.follow(block)
        assert has_mail("you@example.com", "test alert")
        # The first is that of the test alert.
        wait_for(lambda: len(web.pings) > 1, "a heartbeat")
        wait_for(lambda: owner.query("SELECT 1 FROM job_workers"), "the worker has started")

        # The site is down at night, and nobody visits it afterward.
        owner.stop_service()
        assert "WARNING" not in owner.output()
        owner.query(
            "UPDATE cron_schedules SET active_since = now() - interval '25 hours', "
            "next_run_at = now() - interval '1 hour' RETURNING id"
        )
        owner.start_service()
        owner.see_job("manage.clearsessions", 1)

        owner.site.upload("/", "image", PHOTO)
        owner.see_job("make_thumbnail", 1)
        assert (tmp_path / "media/thumbnails/1.jpg").read_bytes().startswith(b"\xff\xd8")
        wait_for(lambda: has_mail("member@example.com", "Thank you"), "the mail")

        owner.site.upload("/", "image", "This is no image.")
        wait_for(lambda: has_mail("you@example.com", "make_thumbnail"), "the alert")

        # A refused request would raise.
        owner.reload_service()
        wait_for(
            lambda: owner.site.get("/") and owner.output().count("worker started") == 3,
            "the new process has started",
        )

        owner.move_to_a_separate_worker()
        wait_for(owner._answers, "the website answers")
        owner.site.upload("/", "image", PHOTO)
        owner.see_job("make_thumbnail", 2)
        assert len(owner.query("SELECT 1 FROM job_workers")) == 1
