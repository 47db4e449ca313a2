"""``python -m tests.failover``"""

from __future__ import annotations

import sys

from tests.failover.run import run_failover
from tests.rig.runs import begin_run


def main() -> int:
    """Run the test; return 1 if a promise was broken."""
    folder = begin_run("failover")
    return run_failover(folder).report(folder)


if __name__ == "__main__":
    sys.exit(main())
