"""Print the facts, one per line, in a process whose project has none of the tests' settings."""

from __future__ import annotations

import os
from base64 import urlsafe_b64encode

import django
from django.conf import settings
from django.core.management import call_command
from psycopg.conninfo import conninfo_to_dict

from . import ROOT, commands, project, python_api

#: Settings without which some commands refuse to run.
PGJOBS = {"ENCRYPTION_KEYS": [urlsafe_b64encode(bytes(32)).decode()], "PAYLOAD_STORAGE": "default"}


def set_up_django():
    options = conninfo_to_dict(os.environ["SURFACE_CONNINFO"])
    name = options.pop("dbname")
    contrib = ("admin", "auth", "contenttypes")
    settings.configure(
        DATABASES={
            "default": {
                "ENGINE": "django.db.backends.postgresql",
                "NAME": name,
                "OPTIONS": options,
            }
        },
        INSTALLED_APPS=[*(f"django.contrib.{app}" for app in contrib), "django_pgjobs"],
        STORAGES={"default": {"BACKEND": "django.core.files.storage.InMemoryStorage"}},
        SECRET_KEY="for-tests-only",
        TIME_ZONE="UTC",
        PGJOBS=PGJOBS,
    )
    django.setup()
    call_command("migrate", verbosity=0)


def main():
    set_up_django()
    documented = python_api.documented_paths(ROOT)
    print(*python_api.facts(documented), *project.facts(), *commands.facts(), sep="\n")


if __name__ == "__main__":
    main()
