"""A task whose program fails, for a worker's ``--include``."""

from __future__ import annotations

from subprocess import CalledProcessError

from .tasks import app


@app.task(name="shop.convert")
def convert():
    raise CalledProcessError(1, "convert", stderr="bad page")
