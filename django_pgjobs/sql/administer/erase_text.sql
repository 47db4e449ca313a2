-- erase_text: remove a string from the records that do not belong to a single job.
--
-- text  text  for example an email address; not empty; matched case-insensitively
--
-- Where they contain it, this clears batch names, the details and reasons of audit log entries, the reasons
-- of bulk actions and pauses, and the saved results of deleted jobs. It deletes the keys that contain it,
-- and what limits and circuit breakers have counted for them.
--
-- Returns the number of audit log `entries` that were changed.
-- Locks   those rows, until commit.
WITH entries AS (
    UPDATE admin_audit_log
    SET details = '{"erased": true}',
        reason = '',
        subject = CASE
            WHEN strpos(lower(admin_audit_log.subject), lower(%(text)s::text)) > 0 THEN ''
            ELSE admin_audit_log.subject
        END
    WHERE strpos(
        lower(concat_ws(' ', admin_audit_log.subject, admin_audit_log.reason, admin_audit_log.details::text)),
        lower(%(text)s::text)
    ) > 0
    RETURNING admin_audit_log.id
),
acts AS (
    UPDATE bulk_acts
    SET reason = ''
    WHERE strpos(lower(bulk_acts.reason), lower(%(text)s::text)) > 0
),
pauses AS (
    UPDATE queue_config
    SET pause_reason = ''
    WHERE strpos(lower(queue_config.pause_reason), lower(%(text)s::text)) > 0
),
job_pauses AS (
    UPDATE pgjobs_job_pauses AS pause
    SET pause_reason = ''
    WHERE strpos(lower(pause.pause_reason), lower(%(text)s::text)) > 0
),
batches AS (
    UPDATE job_batches
    SET name = ''
    WHERE strpos(lower(job_batches.name), lower(%(text)s::text)) > 0
),
keys AS (
    DELETE FROM job_keys
    WHERE strpos(lower(job_keys.idempotency_key), lower(%(text)s::text)) > 0
),
uses AS (
    DELETE FROM limit_uses
    WHERE strpos(lower(limit_uses.gate), lower(%(text)s::text)) > 0
),
breaker_keys AS (
    DELETE FROM breakers
    WHERE breakers.keyed_by IS NOT NULL
        AND strpos(lower(concat_ws(' ', breakers.name, breakers.reason)), lower(%(text)s::text)) > 0
),
breaker_reasons AS (
    UPDATE breakers
    SET reason = ''
    WHERE breakers.keyed_by IS NULL
        AND strpos(lower(breakers.reason), lower(%(text)s::text)) > 0
),
results AS (
    UPDATE job_dependencies
    SET result = NULL
    WHERE strpos(lower(job_dependencies.result::text), lower(%(text)s::text)) > 0
),
batch_results AS (
    UPDATE pgjobs_batch_outcomes AS kept
    SET result = NULL
    WHERE strpos(lower(kept.result::text), lower(%(text)s::text)) > 0
),
changes AS (
    DELETE FROM pgjobs_gate_changes
    WHERE strpos(lower(pgjobs_gate_changes.gate COLLATE "default"), lower(%(text)s::text)) > 0
),
-- The state may quote one of the project's statements. The maintenance process soon rewrites it.
facts AS (
    DELETE FROM database_state
    WHERE strpos(lower(database_state.facts::text), lower(%(text)s::text)) > 0
),
-- An alert may name a schedule or quote a pause's reason. Its watcher loses the lease, or it would write it back.
alerts AS (
    UPDATE pgjobs_alerts
    SET state = '{}',
        watcher_id = ''
    WHERE strpos(lower(pgjobs_alerts.state::text), lower(%(text)s::text)) > 0
),
outcomes AS (
    DELETE FROM outcome_counts
    WHERE strpos(lower(outcome_counts.subject), lower(%(text)s::text)) > 0
)
SELECT count(*) AS entries
FROM entries
