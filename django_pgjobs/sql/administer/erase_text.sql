-- erase_text: remove a string from the records that do not belong to a single job.
--
-- text  text  as a regular expression from `Texts.patterns`; matched case-insensitively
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
            WHEN @mentions(admin_audit_log.subject) THEN ''
            ELSE admin_audit_log.subject
        END
    WHERE @mentions(concat_ws(' ', admin_audit_log.subject, admin_audit_log.reason))
        OR @json_mentions(admin_audit_log.details)
    RETURNING admin_audit_log.id
),
acts AS (
    UPDATE bulk_acts
    SET reason = ''
    WHERE @mentions(bulk_acts.reason)
),
pauses AS (
    UPDATE queue_config
    SET pause_reason = ''
    WHERE @mentions(queue_config.pause_reason)
),
job_pauses AS (
    UPDATE pgjobs_job_pauses AS pause
    SET pause_reason = ''
    WHERE @mentions(pause.pause_reason)
),
batches AS (
    UPDATE job_batches
    SET name = ''
    WHERE @mentions(job_batches.name)
),
keys AS (
    DELETE FROM job_keys
    WHERE @mentions(job_keys.idempotency_key)
),
uses AS (
    DELETE FROM limit_uses
    WHERE @mentions(limit_uses.gate)
),
breaker_keys AS (
    DELETE FROM breakers
    WHERE breakers.keyed_by IS NOT NULL
        AND @mentions(concat_ws(' ', breakers.name, breakers.reason))
),
breaker_reasons AS (
    UPDATE breakers
    SET reason = ''
    WHERE breakers.keyed_by IS NULL
        AND @mentions(breakers.reason)
),
results AS (
    UPDATE job_dependencies
    SET result = @ERASED_RESULT
    WHERE @json_mentions(job_dependencies.result)
),
batch_results AS (
    UPDATE pgjobs_batch_outcomes AS kept
    SET result = @ERASED_RESULT
    WHERE @json_mentions(kept.result)
),
changes AS (
    DELETE FROM pgjobs_gate_changes
    WHERE @mentions(pgjobs_gate_changes.gate COLLATE "default")
),
-- The state may quote one of the project's statements. The maintenance process soon rewrites it.
facts AS (
    DELETE FROM database_state
    WHERE @json_mentions(database_state.facts)
),
-- An alert may name a schedule or quote a pause's reason. Its watcher loses the lease, or it would write it back.
alerts AS (
    UPDATE pgjobs_alerts
    SET state = '{}',
        watcher_id = ''
    WHERE @json_mentions(pgjobs_alerts.state)
),
outcomes AS (
    DELETE FROM outcome_counts
    WHERE @mentions(outcome_counts.subject)
)
SELECT count(*) AS entries
FROM entries
