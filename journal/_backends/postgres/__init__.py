"""The PostgreSQL store, with its connections, schema and SQL routines.

This package does network I/O. Importing its modules requires the `postgres` extra.

A commit takes these steps:

1. `writer` decides what to write without a lock, and notes which rows it read. `batch` encodes the reads and writes.
2. `session` sends the batch with a *witness*: the latest durable state that this client has seen. A server that lacks
   that state has lost commits.
3. `sql/writes.sql` takes the writer lock, checks that those rows are unchanged, and applies the writes. It stores the
   result, so that a resent batch is applied once, and releases the lock.
4. A commit with events sends a *notice* to the `listener` of each process that has one. `NOTIFY` takes a lock of the
   whole cluster, so it has a transaction of its own, which waits for neither the disk nor a standby. The outbox sends
   no notice, because its caller's transaction would hold that lock until it is durable.
5. A last transaction, the *barrier*, waits for the disk.

While one read is on its way, `shared_reads` collects the queries of other threads for the next request. Reads that wait
for durability use one connection, and those that only choose a write use another. `report_reads` keeps an
operator's report from sending the same query twice.
"""
