"""Link new jobs to their dependencies and batches, and unblock jobs whose gate has opened."""
