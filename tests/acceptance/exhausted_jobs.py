"""Jobs that report their limit as exhausted, one for each pool."""

from __future__ import annotations

from pathlib import Path

from django_pgjobs import Limit, LimitExhausted, job
from tests.ledger import note


def call(context, limit, quota):
    note(context, "start")
    if not Path(quota).exists():
        raise LimitExhausted(limit, "3600")


async def acall(context, limit, quota):
    call(context, limit, quota)


for pool, handler in {"threads": call, "async": acall, "processes": call}.items():
    job(name=f"call.{pool}", queue=pool, pool=pool, limits=[Limit(pool, concurrency=5)])(handler)
    job(name=f"never.{pool}", queue=pool, pool=pool, concurrency=0)(handler)
