"""Enqueue the jobs of schedules."""
