"""Call a command and return the lines that it prints."""

from __future__ import annotations

import io

from django.core.management import call_command


def run(*command):
    out = io.StringIO()
    call_command(*map(str, command), stdout=out)
    return out.getvalue().splitlines()
