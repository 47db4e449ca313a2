-- Reverses 0055_workflows.

ALTER TABLE pgjobs_steps DROP COLUMN is_parallel, DROP COLUMN saw_cancellation, DROP COLUMN unsuccessful;
ALTER TABLE pgjobs_messages DROP COLUMN is_sent_to_dead;
ALTER TABLE job_cursors DROP COLUMN key_order;
ALTER TABLE cron_schedules DROP COLUMN key_order;
ALTER TABLE pgjobs_origin DROP COLUMN clients;
ALTER TABLE pgjobs_job_pauses DROP COLUMN is_of_former_name;
