"""Unblock the jobs that wait for a gate, a breaker, a pause or a message."""
