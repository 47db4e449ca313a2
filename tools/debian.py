"""Run a server from the path, or else from Debian's packages.

They are unpacked beside the fetched PostgreSQL servers and not installed: nothing on the machine
changes, and no service starts.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from time import monotonic, sleep
from typing import Final

from tools.machine import accepts_connections
from tools.postgres_binaries import home

PATIENCE_SECONDS: Final = 30


class ProgramError(Exception):
    """A program could not be found, fetched or started."""


@contextmanager
def serving(
    command: Sequence[str],
    environment: dict[str, str],
    *,
    port: int,
    log: Path,
    stop: str = "TERM",
) -> Iterator[None]:
    """Run a server under a shell that sends it ``stop`` after the block or this process's exit."""
    # Reads end-of-file when the last writer is gone, which is this process.
    script = f'exec 3<&0; "$0" "$@" 3<&- & pid=$!; {{ cat <&3; kill -{stop} $pid; }} & wait $pid'
    with log.open("wb") as output:
        watcher = subprocess.Popen(
            ["sh", "-c", script, *command],
            stdin=subprocess.PIPE,
            stdout=output,
            stderr=output,
            env=environment,
            # An interrupt from the keyboard must not reach it.
            start_new_session=True,
        )
    try:
        deadline = monotonic() + PATIENCE_SECONDS
        while not accepts_connections(port):
            if watcher.poll() is not None or monotonic() > deadline:
                raise ProgramError(f"{command[0]} did not start:\n{log.read_text()}")
            sleep(0.02)
        yield
    finally:
        watcher.communicate()


def find_program(name: str, packages: Sequence[str]) -> tuple[str, dict[str, str]]:
    """Return the program and the environment it runs in, fetching it if needed.

    Raises:
        ProgramError: it cannot be fetched or does not run.
    """
    path = os.pathsep.join([os.environ.get("PATH", os.defpath), "/usr/sbin"])
    environment = {"PATH": path}
    program = shutil.which(name, path=path)
    if program is None:
        tree = _fetched(name, packages)
        program = str(next(tree.glob(f"usr/*bin/{name}")))
        libraries = {str(path.parent) for path in tree.glob("usr/lib/**/lib*.so.*")}
        environment["LD_LIBRARY_PATH"] = os.pathsep.join(libraries)
    done = subprocess.run(
        [program, "--version"], check=False, capture_output=True, text=True, env=environment
    )
    if done.returncode != 0:
        raise ProgramError(f"{program} does not run on this machine:\n{done.stderr}")
    return program, environment


def _fetched(name: str, packages: Sequence[str]) -> Path:
    target = home() / name
    target.parent.mkdir(parents=True, exist_ok=True)
    with (target.parent / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not target.exists():
            _fetch(target, packages)
    return target


def _fetch(target: Path, packages: Sequence[str]) -> None:
    if shutil.which("apt-get") is None:
        raise ProgramError(f"There is no {target.name} on the path. Install it.")
    with tempfile.TemporaryDirectory(dir=target.parent) as work:
        if not _download(Path(work), packages):
            # A fresh machine has no list of packages.
            _run("apt-get", "update", "--quiet")
            if not _download(Path(work), packages):
                raise ProgramError(
                    f"The packages {', '.join(packages)} could not be fetched. Install them."
                )
        tree = Path(work) / "tree"
        for package in Path(work).glob("*.deb"):
            _run("dpkg-deb", "--extract", str(package), str(tree))
        # A single step, so that an interrupted download leaves nothing behind.
        tree.rename(target)


def _download(directory: Path, packages: Sequence[str]) -> bool:
    command = ["apt-get", "download", "--quiet", "--option=APT::Sandbox::User=root", *packages]
    done = subprocess.run(command, check=False, capture_output=True, cwd=directory)
    return done.returncode == 0 and len(list(directory.glob("*.deb"))) == len(packages)


def _run(*command: str) -> None:
    done = subprocess.run(command, check=False, capture_output=True, text=True)
    if done.returncode != 0:
        raise ProgramError(f"{' '.join(command)} failed:\n{done.stderr}")
