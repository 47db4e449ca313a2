"""Print the facts of one version as JSON: ``python -m … PACKAGE_FOLDER CHECKOUT``.

It runs in a process of its own, because a process can import only one version of the package. It
must work with every released version.
"""

from __future__ import annotations

import json
import os
import sys
from base64 import urlsafe_b64encode
from pathlib import Path

import django
from django.conf import settings
from django.core.management import call_command
from psycopg.conninfo import conninfo_to_dict

from . import commands, project, python_api, read_snapshot

#: Settings without which some commands refuse to run. Each is set if the version has it.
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
    )
    settings.PGJOBS = {key: PGJOBS[key] for key in PGJOBS.keys() & project.setting_names()}
    django.setup()
    call_command("migrate", verbosity=0)


def main(package, checkout):
    sys.path.insert(0, str(package))
    import django_pgjobs

    assert Path(django_pgjobs.__file__).parents[1] == package, django_pgjobs.__file__
    set_up_django()
    documented = python_api.documented_paths(checkout)
    promised = {line.split()[1] for line in read_snapshot() if line.startswith("import ")}
    public = {*python_api.facts(documented), *project.facts(), *commands.facts()}
    available = {*public, *python_api.facts(promised - documented)}
    print(json.dumps({"public": sorted(public), "available": sorted(available)}))


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
