"""Seeded property test: job options in random combinations keep the promises of the docs.

::

    make search NAME=combinations SEED="1 2 3"

``plan`` draws scenarios from a seed. ``driver`` plays them against real workers: ``scenario`` has
the events, ``client`` the requests, and ``jobs`` the handlers. All of them write to the ledger,
which ``history`` reads and ``promises`` checks. ``run`` puts these together.

A seed fixes the jobs and the events, but not the timing, so a race may need several runs.
"""
