"""Statements with which a worker records outcomes, leases and output."""
