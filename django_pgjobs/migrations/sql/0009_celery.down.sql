-- 0009_celery, backwards.

DROP INDEX jobs_active_celery_task;

DROP TABLE pgjobs_celery_revocations, pgjobs_celery_chord_parts, pgjobs_celery_chords, pgjobs_celery_results;
