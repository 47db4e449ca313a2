"""Pages by job name: the list, the page of one name, pausing and enqueueing."""
