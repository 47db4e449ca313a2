"""``python -m tests.failover``"""

from __future__ import annotations

import signal
import sys
import tempfile
from pathlib import Path

from tests.failover.run import run_failover


def main() -> int:
    """Run the test; return 1 if a promise was broken."""
    # Exit through the cleanup that stops the child processes.
    signal.signal(signal.SIGTERM, lambda number, frame: sys.exit(128 + number))
    folder = Path(tempfile.mkdtemp(prefix="pgjobs-failover-"))
    return run_failover(folder).report(folder)


if __name__ == "__main__":
    sys.exit(main())
