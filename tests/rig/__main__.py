"""Run a long search or an integration. ``make search`` and ``make integration`` call this."""

from __future__ import annotations

import argparse
import os
import shlex
import subprocess
import sys

from tests.rig.suites import SUITES

VALUES = ("seed", "size", "revision")


def parse_options(arguments):
    parser = argparse.ArgumentParser(prog="python -m tests.rig", description=__doc__)
    parser.add_argument("target", choices=SUITES)
    parser.add_argument("name", nargs="?", default="")
    for name in VALUES:
        parser.add_argument(f"--{name}", default="")
    parser.add_argument("--options", type=shlex.split, default=[], help="the suite's own")
    return parser.parse_args(arguments)


def describe(target):
    """Return the names of a target, with a line each."""
    lines = [f'make {target} NAME=… [SEED=…] [SIZE=…] [REVISION=…] [OPTIONS="…"]']
    for name, suite in SUITES[target].items():
        takes = ", ".join(suite.takes).upper()
        lines.append(f"  {name:14} {suite.summary}" + (f" [{takes}]" if takes else ""))
    return "\n".join(lines)


def plan(options):
    """Return the commands and the environment of a suite, or exit if there is no such run."""
    suite = SUITES[options.target].get(options.name)
    if suite is None:
        unknown = f"There is no {options.target} {options.name!r}.\n" if options.name else ""
        sys.exit(unknown + describe(options.target))
    arguments = []
    environment = suite.variables | os.environ
    for name in VALUES:
        value = getattr(options, name)
        if not value:
            continue
        destination = suite.takes.get(name)
        if destination is None:
            sys.exit(f"{options.name} takes no {name.upper()}.")
        if destination.startswith("--"):
            arguments += [destination, *value.split()]
        else:
            environment[destination] = value
    commands = [
        [*shlex.split(command), *arguments, *options.options] for command in suite.commands
    ]
    if suite.requirement:
        commands.insert(0, ["pip", "install", "--quiet", suite.requirement])
    return [[sys.executable, "-m", *command] for command in commands], environment


def main():
    commands, environment = plan(parse_options(sys.argv[1:]))
    for command in commands:
        print(shlex.join(command), flush=True)
        if command is commands[-1]:
            # In place of this process, so that a signal reaches the suite, which cleans up.
            os.execve(sys.executable, command, environment)  # noqa: S606
        if status := subprocess.run(command, env=environment, check=False).returncode:
            sys.exit(status)


if __name__ == "__main__":
    main()
