"""What an operator does to a service, while its requests fail and its processes are killed.

- `deployments` changes the service's code by stop and start, rolling, and with a rollback.
- `lists` runs a script with `run_rows` night after night, while its rows are edited and its files are mixed up.
- `permanent_failures` declines a charge after attempts whose outcome is unknown.
- `repairs` parks, resolves, retries, dismisses and deletes the events of a failing consumer.
- `restores` loses the latest records, by restoring a backup or by failing over, and releases the held streams.

Each campaign is judged by the ledger of its provider. Apart from the documented limits, no effect may be duplicated,
lost or run out of order, and the operator must be able to finish the remaining work.

The tests run samples. For the long versions, see `python -m tests.faults.operations --help`.
"""
