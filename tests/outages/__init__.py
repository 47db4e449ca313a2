"""Outage injection: start each kind of database outage at each statement, and check a ledger.

A real worker and a real maintenance process each reach the server through a proxy that reads the
wire protocol. A first run of the workload lists the statements that they send. Each case then runs
one part of the workload again, with one outage.
"""
