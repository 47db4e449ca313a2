"""Failover test: a switchover and a killed primary on a real Patroni cluster, under load.

::

    make search NAME=failover

``cluster`` runs etcd and Patroni, and ``run`` plays the events. The jobs, the ledger and the
verdict are those of ``tests.chaos``.
"""
