"""Write the snapshot from the working tree, and print the facts that it loses."""

from __future__ import annotations

import os
from contextlib import ExitStack

from psycopg.conninfo import make_conninfo

from tests.fixtures.database import database
from tools.postgres import PostgresServer

from . import ROOT, SNAPSHOT, broken, read_snapshot, read_surface


def main():
    before = read_snapshot()
    with ExitStack() as stack:
        url = os.environ.get("DATABASE_URL")
        url = url or stack.enter_context(PostgresServer.ephemeral()).url()
        with database(make_conninfo(url, dbname="postgres"), "surface", empty=True) as empty:
            facts = read_surface(empty)
    SNAPSHOT.write_text("".join(f"{fact}\n" for fact in sorted(facts)), "utf-8", newline="\n")
    print(f"Added {len(facts - before)} lines to {SNAPSHOT.relative_to(ROOT)}.")
    if lost := broken(before, facts):
        print("Removed these facts. The changelog needs an upgrade step for them:")
        print(*lost, sep="\n")


if __name__ == "__main__":
    main()
