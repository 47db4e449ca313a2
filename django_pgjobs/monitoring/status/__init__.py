"""The health check, and the problems that it reports."""
