-- 0013_celery_bus, backwards.

DROP TABLE pgjobs_celery_bus;
