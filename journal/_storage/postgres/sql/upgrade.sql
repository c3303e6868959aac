-- Prepares a schema of format 4 for the other files, apart from tables.sql. They replace the routines that are not dropped
-- here, which keep their privileges. A process of version 0.3 can then no longer read or commit.

ALTER TABLE :schema.header DROP migration_token, ALTER format_version DROP DEFAULT;
UPDATE :schema.header SET (schema_version, oldest_client, format_version) = (3, 3, 5);

DROP ROUTINE
    :schema.read_v2, :schema.read_unconfirmed_v2, :schema.commit_v2, :schema.manage_v2, :schema.move_v2,
    :schema.hash_log_v2, :schema.migrate_v2, :schema.apply_migration_step, :schema.apply_move_step,
    :schema.review_history, :schema.delete_expired_owners, :schema.apply_batch, :schema.apply_rewrites,
    :schema.apply_stage, :schema.reserve, :schema.yielding_writes, :schema.answer_without_lock, :schema.pack_batch,
    :schema.check_guards, :schema.check_reads, :schema.positions_of, :schema.reject, :schema.answer_queries,
    :schema.pack_reply, :schema.checked_state, :schema.with_lineage, :schema.run_query, :schema.get_rows,
    :schema.pack_row, :schema.pack_list, :schema.pack(bigint), :schema.pack(bytea);

DROP TYPE
    :schema.migration_step, :schema.move_step, :schema.batch, :schema.rewrites, :schema.wanted_range, :schema.read,
    :schema.basis, :schema.stage, :schema.new_record, :schema.response, :schema.query, :schema.witness;
