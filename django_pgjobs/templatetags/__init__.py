"""Template tags: ``pgjobs`` for a project's pages, and ``pgjobs_admin`` for ours."""
