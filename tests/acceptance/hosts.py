"""A project that starts Django in several ways."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from contextlib import contextmanager

import pytest
from psycopg.conninfo import conninfo_to_dict

JOBS = """
import sys
from django.conf import settings
from django_pgjobs import job

def describe():
    print("ran:", settings.SECRET_KEY, getattr(sys, "prepared", None))

@job(pool="processes")
def in_child():
    describe()

@job
def in_thread():
    describe()
"""
MANAGE = """
import os, sys

def main():
    os.environ["DJANGO_SETTINGS_MODULE"] = "plain"
    sys.prepared = sys.argv.pop(1) if sys.argv[1] == "staging" else "manage"
    from django.core.management import execute_from_command_line
    execute_from_command_line(sys.argv)

if __name__ == "__main__":
    main()
"""
COMMAND_LINE = "from django.core.management import *; execute_from_command_line()"
ONCE = "print('once', flush=True)\n"
FILES = {
    "accounts/__init__.py": "",
    "accounts/jobs.py": JOBS,
    "accounts/__main__.py": MANAGE,
    "accounts/management/commands/work.py": """
from django.core.management import BaseCommand, call_command
class Command(BaseCommand):
    def handle(self, **options):
        print("once", flush=True)
        call_command("pgjobs_worker")
""",
    "manage.py": MANAGE,
    "other.py": "from plain import *; SECRET_KEY = 'other'",
    "classy.py": """
from configurations import Configuration
import plain
class Live(Configuration):
    SECRET_KEY, DATABASES, INSTALLED_APPS = "live", plain.DATABASES, plain.INSTALLED_APPS
""",
    "exclusive.py": f"open('lock', 'x').close()\n{COMMAND_LINE}",
    "configured.py": f"""
import os, plain
from django.conf import settings
os.environ.pop("DJANGO_SETTINGS_MODULE", None)
settings.configure(
    SECRET_KEY="own", DATABASES=plain.DATABASES, INSTALLED_APPS=plain.INSTALLED_APPS
)
{COMMAND_LINE}
""",
    "busy.py": f"""
import django.core.management
django.setup()
django.core.management.call_command("shell", command={ONCE!r})
{COMMAND_LINE}
""",
    "fixed.py": f"{ONCE}import sys; sys.argv[1:] = ['pgjobs_worker']\n{COMMAND_LINE}",
    "script.py": f"""{ONCE}
import configurations, os
from django.core.management import call_command
os.environ.update(DJANGO_SETTINGS_MODULE="classy", DJANGO_CONFIGURATION="Live")
configurations.setup()
call_command("pgjobs_worker")
""",
    "wsgi.py": """
import sys
from django.core.wsgi import get_wsgi_application
from django_pgjobs.embedded import run_worker_here
sys.prepared = "wsgi"
application = get_wsgi_application()
run_worker_here(maintains=False)
""",
    "server.py": f"""{ONCE}
import signal, wsgi
from django.core.signals import request_started
request_started.send(None)
signal.pause()
""",
}


class Project:
    def __init__(self, folder, conninfo):
        self.folder = folder
        for name, text in FILES.items():
            self.write(name, text)
        self.use(conninfo)

    def write(self, name, text):
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / name).write_text(text)

    def use(self, conninfo):
        options = conninfo_to_dict(conninfo)
        entry = {"ENGINE": "django.db.backends.postgresql", "NAME": options.pop("dbname")}
        self.write(
            "plain.py",
            "SECRET_KEY = 'plain'; INSTALLED_APPS = ['django_pgjobs', 'accounts']\n"
            f"DATABASES = dict(default=dict({entry}, OPTIONS={options}))",
        )

    @contextmanager
    def start(self, command):
        with subprocess.Popen(
            [sys.executable, *command.split()],
            cwd=self.folder,
            env={**os.environ, "DJANGO_SETTINGS_MODULE": "plain", "PYTHONUNBUFFERED": ""},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        ) as process:
            try:
                yield process
            finally:
                process.terminate()
                process.stdout.read()

    def run(self, command):
        with self.start(command) as process:
            return process.stdout.read(), process.wait()

    def read_until(self, command, pattern):
        lines = []
        with self.start(command) as process:
            for line in process.stdout:
                lines.append(line.strip())
                if re.search(f"{pattern}|Traceback", line):
                    break
        return lines


def exhaustive(*values):
    return pytest.param(*values, marks=pytest.mark.exhaustive)
