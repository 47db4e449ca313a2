"""Deliver timeouts, force stops, lost leases and shutdowns at random points of handlers.

The handlers of ``jobs`` render, translate, query, log and run programs, in all three pools and
with Sentry on. Afterward, another thread must still be able to, shared programs and tasks must
survive, and nothing else may be left running or locked. ``libraries`` times out in other packages:
no result may be wrong, and no request may arrive twice. Each cleanup of the ``generated`` handlers
must run exactly once.
"""
