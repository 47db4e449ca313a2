"""Chaos tests: kill, suspend and disconnect processes and their server, and check for lost jobs.

::

    make search NAME=chaos SIZE=45 SEED=1    faults of every kind, from a seed
    make search NAME=kills SIZE=100000       one of four workers killed every second

``faults`` plans the faults, ``acts`` injects them, ``site`` has the processes, ``verdict``
compares the tables with the ledger that the processes kept outside the database.
"""
