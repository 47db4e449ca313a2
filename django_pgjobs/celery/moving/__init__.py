"""Help with a move from Celery: checks, the report, and conversions to jobs."""
