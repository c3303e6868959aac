-- Prepares a schema of format 5 for the other files, apart from tables.sql. They replace the routines that are not dropped
-- here, which keep their privileges. Every routine through which version 0.4 writes is dropped or renamed.

UPDATE :schema.header SET (schema_version, oldest_client, format_version) = (4, 4, 6);
DELETE FROM :schema.reservations;  -- These could reject the migration's own write.

ALTER FUNCTION :schema.enqueue_v1 RENAME TO enqueue_v4;
ALTER FUNCTION :schema.send_v2 RENAME TO send_v4;

-- A call that is waiting for the migration's locks continues with its old code. A commit then fails because its types
-- are gone, and send_v2 because this column is.
ALTER TABLE :schema.header RENAME copier TO copier_id;

DROP ROUTINE
    :schema.read_v3, :schema.read_unconfirmed_v3, :schema.commit_v3, :schema.manage_v3, :schema.move_v3,
    :schema.hash_log_v3, :schema.apply_move_step, :schema.without_payload, :schema.get_outlines,
    :schema.review_history, :schema.delete_expired_owners, :schema.apply_batch, :schema.apply_rewrites,
    :schema.apply_stage, :schema.reserve, :schema.yielding_writes, :schema.answer_without_lock, :schema.pack_batch,
    :schema.check_guards, :schema.check_reads, :schema.positions_of, :schema.reject, :schema.answer_queries,
    :schema.pack_reply, :schema.checked_state, :schema.with_lineage, :schema.run_query, :schema.get_rows,
    :schema.pack_row, :schema.pack_list, :schema.pack(bigint), :schema.pack(bytea);

DROP TYPE
    :schema.move_step, :schema.batch, :schema.rewrites, :schema.wanted_range, :schema.read, :schema.basis,
    :schema.stage, :schema.new_record, :schema.response, :schema.query, :schema.witness;
