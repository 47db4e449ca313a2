"""Cron expressions and intervals, the times at which they are due, and policies for late runs."""
