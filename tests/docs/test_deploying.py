"""The files that deploy the example shop. The steps of its image run without a container."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
from datetime import timedelta
from pathlib import Path

import pytest
from django.core.management import get_commands, load_command_class

from django_pgjobs.management.worker_process import SHUTDOWN_MARGIN
from tests.fixtures.workers import PATIENCE, wait_until
from tests.programs import require_program

from .blocks import DOCS, blocks_of

ROOT = DOCS.parent
DEPLOY = ROOT / "example_project" / "deploy"
UNITS = ["shop-worker@.service", "shop-maintenance.service", "club.service"]

#: How long a manager of processes waits until it kills a worker.
GRACE = re.compile(r"(?:terminationGracePeriodSeconds: |stop_grace_period: |TimeoutStopSec=)(\d+)")


def commands():
    """Return what the containers and units run with manage.py."""
    text = "\n".join(file.read_text(encoding="utf-8") for file in sorted(DEPLOY.iterdir()))
    lists = [
        json.loads(found)
        for found in re.findall(r'(?:CMD |command: |args: )(\["python".+\])', text)
    ]
    lines = [line.split() for line in re.findall(r"ExecStart=(.+)", text)]
    commands = [command for command in [*lists, *lines] if command[1].endswith("manage.py")]
    return list(dict.fromkeys(tuple(command[2:]) for command in commands))


@pytest.mark.parametrize("command", commands(), ids=" ".join)
def test_each_command_exists_with_its_options(command):
    name, *options = command
    parser = load_command_class(get_commands()[name], name).create_parser("manage.py", name)

    parser.parse_args(options)


@pytest.mark.parametrize("file", ["compose.yaml", "kubernetes.yaml", "shop-worker@.service"])
def test_a_worker_has_the_time_that_it_needs_to_stop(file):
    from example_project.settings import PGJOBS

    (seconds,) = GRACE.findall((DEPLOY / file).read_text(encoding="utf-8"))

    assert timedelta(seconds=int(seconds)) == PGJOBS["SHUTDOWN_TIMEOUT"] + SHUTDOWN_MARGIN
    assert f"Give a worker {seconds} seconds" in (DOCS / "start/production.md").read_text("utf-8")


def test_compose_names_only_the_image_that_it_does_not_build():
    text = (DEPLOY / "compose.yaml").read_text(encoding="utf-8")

    assert re.findall(r"image: (\w+)", text) == ["postgres"]


def test_every_container_starts_under_the_init_of_the_image():
    dockerfile = (DEPLOY / "Dockerfile").read_text(encoding="utf-8")
    manifest = (DEPLOY / "kubernetes.yaml").read_text(encoding="utf-8")
    compose = (DEPLOY / "compose.yaml").read_text(encoding="utf-8")

    assert 'ENTRYPOINT ["tini", "--"]' in dockerfile
    # Each of these would replace it.
    assert 'command: ["python"' not in manifest
    assert "entrypoint:" not in compose


def read_unit(name):
    if name != "club.service":
        return (DEPLOY / name).read_text(encoding="utf-8")
    (block,) = [one for one in blocks_of(DOCS / "start/small-site.md") if one.language == "ini"]
    return block.code


@pytest.mark.parametrize("name", UNITS)
def test_a_reboot_stops_a_unit_before_its_database(name):
    assert re.search(r"^After=.*\bpostgresql\.service", read_unit(name), re.M)


@pytest.mark.parametrize("name", ["shop-worker@.service", "club.service"])
def test_the_defaults_of_systemd_stop_no_job_or_migration(name):
    unit = dict(re.findall(r"^(\w+)=(.*)", read_unit(name), re.M))

    assert unit["OOMPolicy"] == "continue"
    assert "ProtectSystem" not in unit or "ReadWritePaths" in unit
    assert "ExecStartPre" not in unit or "TimeoutStartSec" in unit


@pytest.mark.slow
@pytest.mark.parametrize("name", UNITS)
def test_systemd_understands_each_line_of_a_unit(name, tmp_path):
    unit = tmp_path / name
    unit.write_text(re.sub(r"/srv/\w+/.venv/bin/python", sys.executable, read_unit(name)))

    verify = [require_program("systemd-analyze"), "verify", unit]
    done = subprocess.run(verify, capture_output=True, text=True, check=True)

    # An unknown key is only a warning.
    assert name not in done.stderr


class Image:
    """Follows a Dockerfile in folders, each of which is the root of a stage.

    Args:
        folder: an empty one.
        context: with the files to copy.
    """

    def __init__(self, folder: Path, context: Path) -> None:
        self.folder, self.context = folder, context
        self.stages: dict[str, Path] = {}
        self.entrypoint: list[str] = []
        self.command: list[str] = []
        self.environment = {k: v for k, v in os.environ.items() if not k.startswith("DJANGO_")}

    def build(self, dockerfile: Path) -> None:
        """Do each instruction."""
        lines = dockerfile.read_text(encoding="utf-8").splitlines()
        for line in lines:
            if line and not line.startswith("#"):
                word, _, rest = line.partition(" ")
                getattr(self, f"do_{word.lower()}")(rest)

    def inside(self, path: str) -> Path:
        """Return where a path of the image is."""
        return self.root / path.lstrip("/") if path.startswith("/") else self.workdir / path

    def do_from(self, rest: str) -> None:
        """Begin a stage with a new environment of Python."""
        self.root = self.workdir = self.folder / str(len(self.stages))
        self.stages[rest.rpartition(" AS ")[2]] = self.root
        programs = self.root / "python" / "bin"
        # Without pip, which Debian keeps out of new environments; ours fills it.
        new = [sys.executable, "-m", "venv", "--without-pip", programs.parent]
        subprocess.run(new, check=True)
        pip = programs / "pip"
        pip.write_text(
            f'#!/bin/sh\nexec {sys.executable} -m pip --python {programs}/python "$@"\n'
        )
        pip.chmod(0o755)
        self.environment["PATH"] = f"{programs}:{os.environ['PATH']}"

    def do_workdir(self, rest: str) -> None:
        """Go to a folder."""
        self.workdir = self.inside(rest)
        self.workdir.mkdir(parents=True)

    def do_copy(self, rest: str) -> None:
        """Copy files of the context or of another stage; of a folder, what is in it."""
        *sources, target = rest.split()
        folder = self.context
        if sources[0].startswith("--from="):
            folder = self.stages[sources.pop(0).removeprefix("--from=")]
        self.inside(target).mkdir(parents=True, exist_ok=True)
        for source in sources:
            path = folder / source.lstrip("/")
            copied = f"{path}/." if path.is_dir() else path
            subprocess.run(["cp", "-r", copied, self.inside(target)], check=True)

    def do_run(self, rest: str) -> None:
        """Run a line of shell. Instead of installing a system package, require its program."""
        if package := re.search(r"apt-get install (?:--\S+ )*(\S+)", rest):
            require_program(package[1])
            return
        line = rest.replace(" /wheels", f" {self.root}/wheels")
        subprocess.run(line, shell=True, check=True, cwd=self.workdir, env=self.environment)  # noqa: S602

    def do_env(self, rest: str) -> None:
        """Set variables."""
        self.environment |= dict(pair.split("=") for pair in rest.split())

    def do_user(self, rest: str) -> None:
        """Nothing: a test cannot become another user."""

    def do_entrypoint(self, rest: str) -> None:
        """Note the program that runs the command."""
        self.entrypoint = json.loads(rest)

    def do_cmd(self, rest: str) -> None:
        """Note the command."""
        self.command = json.loads(rest)


@pytest.mark.exhaustive
@pytest.mark.timeout(600)
def test_the_steps_of_the_image_make_a_worker(processes, tmp_path):
    image = Image(tmp_path / "image", ROOT)
    alive = tmp_path / "alive"

    image.build(DEPLOY / "Dockerfile")

    command = [part.replace("/tmp/alive", str(alive)) for part in image.command]  # noqa: S108
    environment = image.environment | {"DATABASE_URL": processes.database_url}
    with subprocess.Popen(
        [*image.entrypoint, *command], cwd=image.workdir, env=environment, start_new_session=True
    ) as worker:
        try:
            started = "SELECT EXISTS (SELECT FROM job_workers)"
            wait_until(lambda: processes.value(started), "the worker works")
            assert alive.exists()
            worker.send_signal(signal.SIGTERM)
            assert worker.wait(PATIENCE) == 0
        finally:
            # Killing only the init would leave the worker running.
            if worker.poll() is None:
                os.killpg(worker.pid, signal.SIGKILL)
