"""The site of ``rivals``: a Django app with one job, on the queue in ``BENCHMARK_PEER``."""
