"""Call a command and return what it prints."""

from __future__ import annotations

import io
import json

from django.core.management import call_command


def run(*command, **options):
    out = io.StringIO()
    call_command(*command, stdout=out, **options)
    return out.getvalue()


def answer(*command, **options):
    return json.loads(run(*command, json=True, **options))
