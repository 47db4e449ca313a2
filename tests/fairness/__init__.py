"""Who waits and what idles, in generated workloads on real workers: ``make search NAME=fairness``.

``trials.py`` draws workloads and says what each must show. ``driver.py`` plays one, and
``checks.py`` judges what its producer and handlers wrote down. Nothing reads the package's tables.
"""
