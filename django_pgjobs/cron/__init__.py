"""Cron expressions and intervals, and the times at which they are due. It knows no job."""
