"""procrastinate, with the action ``load``."""

from __future__ import annotations

import asyncio
import sys

from ..load import JOBS, naps
from .driving import BATCH, drive_async
from .procrastinate import Procrastinate, app


@app.task(name="occupy")
async def occupy() -> None:
    """Keep a slot busy."""
    for seconds in naps():
        await asyncio.sleep(seconds)


async def load() -> None:
    """Defer the load in batches."""
    async with app.open_async():
        for start in range(0, JOBS, BATCH):
            await occupy.batch_defer_async(*[{}] * min(BATCH, JOBS - start))


if __name__ == "__main__":
    asyncio.run(load() if sys.argv[1] == "load" else drive_async(Procrastinate()))
