"""Jobs of the ordinary site."""

from __future__ import annotations

from hashlib import pbkdf2_hmac

from django.contrib.auth.models import Group

from django_pgjobs import job
from django_pgjobs.commands import schedule_command

# Gives workers a pool for commands, and is almost never due.
schedule_command("clearsessions", cron="0 3 1 7 *")


@job
def plain(number: int) -> None:
    """Do nothing."""


@job
def query(number: int) -> None:
    """Run one query."""
    Group.objects.filter(pk=number).first()


@job
def digest(number: int) -> None:
    """Use the CPU without holding the GIL, as image and compression libraries do."""
    pbkdf2_hmac("sha256", b"text", b"salt", iterations=20_000)


@job
async def in_loop(number: int) -> None:
    """Give workers an event loop."""
