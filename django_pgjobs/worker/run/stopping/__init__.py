"""Stop a handler after a timeout, cancellation or shutdown, and end what it has started.

A thread can't be killed, so the worker raises an exception in it:

- deadlines.py notices a timeout, and interrupts.py raises the exception once.
- safe_points.py, library_calls.py and trace_hooks.py help it to choose a safe moment.
- halts.py keeps raising one if the handler is still running after the grace period.

Then leftovers.py ends the handler's subprocesses (programs.py), tasks and queries. starters.py
knows which attempt has started each of them, and sharing.py whether other jobs use them too.
"""
