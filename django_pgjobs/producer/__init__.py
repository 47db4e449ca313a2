"""Declare and enqueue jobs in the caller's transaction. Start at ``jobs`` and ``pipeline``.

This is what a web process uses, so it never imports ``worker``.
"""
