-- 0015_enqueue_functions, backwards.

DROP FUNCTION pgjobs_key;
