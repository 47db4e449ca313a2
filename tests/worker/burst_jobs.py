"""Jobs that leave much freed memory in the C library's heap."""

from __future__ import annotations

from django_pgjobs import JobContext, job
from tests.ledger import note

kept = []


def fill_heap(context: JobContext, megabytes: int = 0) -> None:
    note(context, "start")
    # Small enough to come from the heap, which can't shrink below the blocks that are kept.
    blocks = [b"x" * 2**16 for _ in range(16 * megabytes)]
    kept.extend(blocks[::-256])


for _pool in ("threads", "processes"):
    job(name=f"burst.{_pool}", pool=_pool)(fill_heap)
