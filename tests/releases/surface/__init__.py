"""Snapshot of the public API: ``snapshot.txt`` has one fact per line, of the names in the manual.

``python -m tests.releases.surface`` writes it from the working tree.

=========================================  ========================================================
line                                       promise
=========================================  ========================================================
``import PATH``                            the dotted path can be imported
``attribute PATH.NAME``                    the class has this field, property or constant
``value PATH.NAME VALUE``                  the enum has this member
``base PATH NAME``                         ``except NAME`` catches the exception
``call PATH(A, B)``, ``await PATH(A, B)``  these arguments are enough: no other one is required
``keyword PATH NAME``                      the argument can be passed by name
``position PATH INDEX NAME``               the argument can be passed at this position
``option job|using|schedule NAME``         the option is accepted
``command NAME …``                         the command has this flag, choice or positional argument
``json COMMAND KEY``                       the output has this key; ``[]`` marks items of a list
=========================================  ========================================================

The other lines name an admin ``action``, a system ``check``, a model ``field``, a ``logger``, a
``metric`` or its label, a ``permission``, a ``setting``, a template ``tag`` or a ``url``.

Defaults, types and behavior are not in the snapshot. They need tests of their own.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

ROOT = Path(__file__).parents[3]
SNAPSHOT = Path(__file__).with_name("snapshot.txt")

_CALL = re.compile(r"((?:call|await) \S+)\((.*)\)")


def read_snapshot():
    """Return the facts of the committed snapshot."""
    return set(SNAPSHOT.read_text(encoding="utf-8").splitlines())


def read_surface(conninfo):
    """Return today's facts. ``conninfo`` is that of an empty database, which is migrated."""
    result = subprocess.run(
        [sys.executable, "-m", f"{__name__}.extract"],
        cwd=ROOT,
        env=os.environ | {"SURFACE_CONNINFO": conninfo},
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 0, result.stderr
    return set(result.stdout.splitlines())


def broken(promised, facts):
    """Return the promised facts that do not hold. A call holds if it needs no more arguments."""
    required = defaultdict(list)
    for subject, names in filter(None, map(_parse_call, facts)):
        required[subject].append(names)

    def holds(fact):
        call = _parse_call(fact)
        return fact in facts or (call and any(names <= call[1] for names in required[call[0]]))

    return sorted(fact for fact in promised if not holds(fact))


def _parse_call(fact):
    match = _CALL.fullmatch(fact)
    return match and (match[1], set(filter(None, match[2].split(", "))))
