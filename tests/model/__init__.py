"""Check the package against an in-memory model of the queue's rules.

- ``state``, ``rules``, ``updates`` and ``actions`` are the specification. Read them first.
- ``machine`` is a Hypothesis state machine that draws random calls.
- ``game`` makes each call on the model and on the package (``product``), and compares the two.
- ``previews`` checks that dry runs, previews and advice match what the action then does.
- ``driver`` plays many games in a process of its own, and shortens those that fail.

Calls are made one at a time. Races are left to ``tests/combinations`` and ``tests/protocol``.
This code also runs against older revisions of the package, back to 9d67a33.
"""
