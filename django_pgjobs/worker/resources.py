"""The CPUs and memory that a worker may use: the machine's, or its container's share of them.

A container's limits belong to the process's control group (cgroup), which ``os`` ignores.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from math import ceil
from pathlib import Path


def available_cpus(root: Path = Path("/")) -> int:
    """Return how many CPUs this process may use. ``root`` contains ``proc`` and ``sys``."""
    cpus = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count()
    limits = map(_read_cpu_limit, _cgroups(root, "cpu"))
    return min([cpus or 1, *filter(None, limits)])


def available_memory(root: Path = Path("/")) -> int | None:
    """Return how many bytes this process may use, or None if the system doesn't say."""
    limits = [_read_machine_memory(), *map(_read_memory_limit, _cgroups(root, "memory"))]
    return min((limit for limit in limits if limit > 0), default=None)


def _cgroups(root: Path, controller: str) -> Iterator[Path]:
    """Yield the folders of this process's cgroup and its ancestors, whose limits apply too.

    Only the top one may exist, because a container can have its own cgroup mounted there.
    """
    with suppress(OSError, ValueError):
        for line in (root / "proc/self/cgroup").read_text(encoding="utf-8").splitlines():
            _, controllers, name = line.split(":", 2)
            # Version 2 has one hierarchy, without a name.
            if not controllers or controller in controllers.split(","):
                mount = root / "sys/fs/cgroup" / (controller if controllers else "")
                cgroup = Path(name.lstrip("/"))
                yield from (mount / group for group in (cgroup, *cgroup.parents))


def _read_cpu_limit(cgroup: Path) -> int | None:
    """Return a cgroup's limit, rounded up to whole CPUs, or None if it has none."""
    # The files of cgroup version 2, then of version 1. Without a limit, the quota is "max" or -1.
    for files in (["cpu.max"], ["cpu.cfs_quota_us", "cpu.cfs_period_us"]):
        with suppress(OSError, ValueError):
            text = " ".join((cgroup / name).read_text(encoding="ascii") for name in files)
            quota, period = map(int, text.split())
            return ceil(quota / period) if quota > 0 else None
    return None


def _read_memory_limit(cgroup: Path) -> int:
    """Return a cgroup's limit in bytes, or 0 if it can't be read."""
    # Without a limit, version 2 has "max", which gives 0, and version 1 has a huge number.
    for name in ("memory.max", "memory.limit_in_bytes"):
        with suppress(OSError, ValueError):
            return int((cgroup / name).read_text(encoding="ascii"))
    return 0


def _read_machine_memory() -> int:
    # Windows has no sysconf().
    with suppress(AttributeError, OSError, ValueError):
        return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    return 0
