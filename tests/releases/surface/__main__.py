"""Add the facts of the working tree and of each release to the snapshot. Never removes a line."""

from __future__ import annotations

import os
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

from psycopg.conninfo import make_conninfo

from tests.fixtures.database import database
from tests.releases.catalog import RELEASES, extract
from tools.postgres import PostgresServer

from . import ROOT, SNAPSHOT, read_snapshot, read_surface


def main():
    before = read_snapshot()
    facts = set(before)
    with ExitStack() as stack:
        url = os.environ.get("DATABASE_URL")
        url = url or stack.enter_context(PostgresServer.ephemeral()).url()
        folder = Path(stack.enter_context(TemporaryDirectory()))
        for checkout in [ROOT, *(extract(one, folder / str(one)) for one in RELEASES)]:
            with database(make_conninfo(url, dbname="postgres"), "surface", empty=True) as empty:
                facts |= read_surface(package=checkout, checkout=checkout, conninfo=empty).public
    SNAPSHOT.write_text("".join(f"{fact}\n" for fact in sorted(facts)), "utf-8", newline="\n")
    print(f"Added {len(facts - before)} lines to {SNAPSHOT.relative_to(ROOT)}.")


if __name__ == "__main__":
    main()
