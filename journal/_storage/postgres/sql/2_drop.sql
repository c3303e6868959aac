-- Drops the routines of version 1, so that a process of release 0.2 can no longer read or commit. The other files
-- replace those that keep their signatures.

DROP ROUTINE
    :schema.read_v1, :schema.read_unconfirmed_v1, :schema.commit_v1, :schema.manage_v1, :schema.move_v1,
    :schema.hash_log_v1, :schema.apply_move_step, :schema.review_history, :schema.apply_batch, :schema.must_yield,
    :schema.answer_without_lock, :schema.check_write, :schema.positions_of, :schema.pack_result, :schema.answer_query,
    :schema.pack_reply, :schema.checked_state, :schema.with_lineage, :schema.run_query, :schema.get_rows,
    :schema.pack_row, :schema.pack_list, :schema.pack(bigint), :schema.pack(bytea);

DROP TYPE
    :schema.move_step, :schema.batch, :schema.write, :schema.put, :schema.response, :schema.query, :schema.witness;
