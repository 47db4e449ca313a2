-- 0015_enqueue_functions, backwards.

DROP FUNCTION pgjobs_insert_job, pgjobs_insert_plain_job, pgjobs_key;
