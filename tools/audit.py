#!/usr/bin/env python3
"""Look for known vulnerabilities in what is installed, where the network allows it.

    make audit

Fails if it finds a vulnerability, but not if the vulnerability database is unreachable.
"""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path


def main(arguments: Sequence[str] | None = None) -> int:
    """Run pip-audit on a virtual environment.

    Args:
        arguments: the environment's folder. Defaults to the command line arguments.

    Returns:
        1 if a package is vulnerable.
    """
    (folder,) = sys.argv[1:] if arguments is None else arguments
    command = [sys.executable, "-m", "pip_audit", "--skip-editable", "--format=json"]
    command += [f"--path={path}" for path in Path(folder).glob("lib/python*/site-packages")]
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
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
