"""Find out how the queue is doing, and why: health checks, diagnoses, metrics and log lines.

It changes no job. ``monitoring`` is its public Python API, and ``alerts`` sends what it finds.
"""
