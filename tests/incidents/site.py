"""A site with its own database server, mail server and processes."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from example_project.mail import MailCatcher, mail_catcher
from tests.incidents.browser import Browser
from tests.rig import site as rig
from tools.machine import LOOPBACK, free_port
from tools.postgres import PostgresServer

PATIENCE = 180

#: Code for ``manage.py shell``.
CREATE_OPERATOR = """
from django.contrib.auth.models import User
User.objects.create_superuser("ann", password="night")
"""


@dataclass(kw_only=True)
class Deployment(rig.Site):
    """A site with an admin. ``pgjobs`` applies to the processes that start next."""

    patience = PATIENCE

    server: PostgresServer
    pgjobs: dict[str, Any] = field(default_factory=dict)

    def variables(self) -> dict[str, str]:
        return super().variables() | {"INCIDENT_PGJOBS": json.dumps(self.pgjobs)}

    def value(self, query: str, *params: Any) -> Any:
        with self.connect() as connection:
            row = connection.execute(query, params or None).fetchone()
        return row and row[0]

    def admin(self) -> Browser:
        """Start a web server with the current release, and return a browser that is logged in."""
        address = f"{LOOPBACK}:{free_port()}"
        self.start("runserver", "--noreload", address, until="Quit the server")
        browser = Browser(f"http://{address}")
        browser.submit(username="ann", password="night")
        return browser


@dataclass(kw_only=True)
class Site(Deployment):
    """A deployment that sends its alerts to a mail server."""

    mail: MailCatcher

    @property
    def subjects(self) -> list[str]:
        """The subjects of all emails so far."""
        return [one["Subject"].removeprefix("[Django] ") for one in self.mail.messages]


@contextmanager
def migrated_site(folder: Path, pgjobs: dict[str, Any]) -> Iterator[Site]:
    """Return a site without processes. Those that it starts log to ``folder``."""
    with rig.own_server() as server, mail_catcher() as mail:
        environment = {
            "DJANGO_SETTINGS_MODULE": "tests.incidents.settings",
            "PGJOBS_TEST_SMTP_PORT": str(mail.port),
        }
        site = Site(
            folder, server.url(), environment=environment, server=server, pgjobs=pgjobs, mail=mail
        )
        with closing(site):
            site.run("migrate")
            yield site
