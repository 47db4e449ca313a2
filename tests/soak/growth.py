"""Tell growth that goes on from caches that fill up, and from peaks."""

from __future__ import annotations

#: How much each size may rise after the warm-up, however long the run. A block is one of Python's
#: allocations, and the bytes are the resident set, which includes the memory of C libraries.
ALLOWED = {"blocks": 5_000, "bytes": 4 * 2**20, "files": 10, "threads": 5}


def find_growth(samples):
    """Return the sizes whose minimum rose too much from the second third of a run to the last."""
    third = len(samples) // 3
    earlier, later = samples[third:-third], samples[-third:]
    rises = {
        name: min(one[name] for one in later) - min(one[name] for one in earlier)
        for name in ALLOWED
    }
    return {name: rise for name, rise in rises.items() if rise > ALLOWED[name]}
