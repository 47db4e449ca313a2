"""Unique jobs: what an enqueue does when its key is taken. Throttle, debounce and replace."""
