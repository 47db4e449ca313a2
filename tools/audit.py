#!/usr/bin/env python3
"""Look for known vulnerabilities in what we ship, where the network allows it.

    make audit

Fails for a vulnerability in a package that users install with ours, including its extras. One in
a development tool is only printed. An unreachable vulnerability database is no failure.
"""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Sequence
from importlib.metadata import distributions
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

DEVELOPMENT_EXTRAS = {"demo", "test", "dev", "docs"}


def shipped_packages(folders: list[str]) -> set[str]:
    """Return the installed packages that ours or its users' extras require, directly or not."""
    installed = {canonicalize_name(found.name): found for found in distributions(path=folders)}
    ours = canonicalize_name("django-pgjobs")
    extras = set(installed[ours].metadata.get_all("Provides-Extra", [])) - DEVELOPMENT_EXTRAS
    pending = {(ours, extra) for extra in {"", *extras}}
    seen = set(pending)
    while pending:
        name, extra = pending.pop()
        for requirement in map(Requirement, installed[name].requires or []):
            required = canonicalize_name(requirement.name)
            applies = not requirement.marker or requirement.marker.evaluate({"extra": extra})
            if applies and required in installed:
                new = {(required, wanted) for wanted in {"", *requirement.extras}} - seen
                seen |= new
                pending |= new
    return {name for name, _ in seen}


def main(arguments: Sequence[str] | None = None) -> int:
    """Run pip-audit on a virtual environment.

    Args:
        arguments: the environment's folder. Defaults to the command line arguments.

    Returns:
        1 if a package that we ship is vulnerable.
    """
    (folder,) = sys.argv[1:] if arguments is None else arguments
    command = [sys.executable, "-m", "pip_audit", "--skip-editable", "--format=json"]
    folders = [str(path) for path in Path(folder).glob("lib/python*/site-packages")]
    command += [f"--path={path}" for path in folders]
    command += ["--progress-spinner=off"]
    done = subprocess.run(command, check=False, capture_output=True, text=True)
    try:
        packages = json.loads(done.stdout)["dependencies"]
    except ValueError:
        print(f"NOT AUDITED: {done.stderr.strip().splitlines()[-1]}")
        return 0
    known = [package for package in packages if "vulns" in package]
    if not known:
        print(f"NOT AUDITED: the index knows none of {len(packages)} packages")
        return 0
    found = [(package, flaw) for package in known for flaw in package["vulns"]]
    for package, flaw in found:
        fixed = ", ".join(flaw["fix_versions"]) or "no version yet"
        print(f"{package['name']} {package['version']}: {flaw['id']}, fixed in {fixed}")
    unknown = len(packages) - len(known)
    print(
        f"{len(known)} packages audited, {len(found)} vulnerabilities, {unknown} not known there"
    )
    vulnerable = {canonicalize_name(package["name"]) for package, _ in found}
    shipped = sorted(vulnerable & shipped_packages(folders))
    if shipped:
        print(f"Vulnerable, and installed by our users: {', '.join(shipped)}")
    return 1 if shipped else 0


if __name__ == "__main__":
    sys.exit(main())
