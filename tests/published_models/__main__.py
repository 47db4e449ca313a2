"""Send generated instances of two published packages' pydantic models through a real worker."""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
from collections import Counter
from importlib import import_module
from importlib.metadata import version
from pathlib import Path
from random import Random

import django
from django.core.management import call_command

from django_pgjobs.exceptions import InvalidPayload
from tests.published_models.instances import make_instance
from tools.postgres import PostgresServer

PACKAGES = ("anthropic==2.10.0", "openapi-pydantic==0.6.0")
LIBRARIES = Path(__file__).parents[2] / "build" / "-".join(PACKAGES)
MIN_MODELS = 300
MIN_ACCEPTED = 0.95


def install():
    """Add the packages to the path of this process and its children, with our own pydantic."""
    if not LIBRARIES.exists():
        wanted = [*PACKAGES, f"pydantic=={version('pydantic')}"]
        pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-compile"]
        subprocess.run([*pip, "--target", LIBRARIES, *wanted], check=True)
    sys.path.append(str(LIBRARIES))
    os.environ["PYTHONPATH"] = os.pathsep.join(sys.path)


def send_all(random, count):
    """Print what became of ``count`` instances of each model; return whether that is enough."""
    jobs = import_module("tests.published_models.jobs")
    sent = []
    refused = set()
    for model, job in [*jobs.JOBS.items()] * count:
        value = make_instance(model, random)
        digest = jobs.digest(value)
        try:
            sent.append((job.name, job.enqueue(value).id, digest))
        except InvalidPayload as error:
            refused.add(model)
            print(f"refused: {job.name}: {error}")
    subprocess.run(
        [sys.executable, "-m", "django", "pgjobs_worker", "--until-empty", "-v0"], check=True
    )
    finished = import_module("django_pgjobs.models").CompletedJob.objects
    results = dict(finished.values_list("id", "result"))
    changed = [name for name, job_id, digest in sent if results.get(job_id) != digest]
    for name in changed:
        print(f"changed or not run: {name}")
    packages = Counter(model.__module__.partition(".")[0] for model in jobs.JOBS)
    accepted = 1 - len(refused) / packages.total()
    print(
        f"{packages.total()} models {dict(packages)}, "
        f"{accepted:.1%} always accepted; {len(sent)} jobs, {len(changed)} changed"
    )
    return packages.total() >= MIN_MODELS and accepted >= MIN_ACCEPTED and not changed


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.published_models", description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--instances", type=int, default=3, help="how many of each model")
    options = parser.parse_args()
    install()
    with PostgresServer.ephemeral(settings={"fsync": False}) as server:
        os.environ["DATABASE_URL"] = server.url("postgres")
        os.environ["DJANGO_SETTINGS_MODULE"] = "tests.published_models.settings"
        django.setup()
        call_command("migrate", verbosity=0)
        return int(not send_all(Random(options.seed), options.instances))


if __name__ == "__main__":
    sys.exit(main())
