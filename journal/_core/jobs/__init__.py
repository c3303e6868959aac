"""Jobs: the rules by which handlers run. `journal.app` adds the threads and calls the application's code.

A job's state is its last `JobRecord`. Every change appends a record, and conflicts if the job has changed since it was
read. `journal._job_keys` derives these tables from the records:

    JOBS, JOB_STATUSES, FINISH_TIMES    every recorded job: by identity, by status, and by the time it finished
    READY                               the jobs that a worker may claim, in the order in which it should
    CLAIMS, ISOLATED                    the jobs that a worker is executing, and the one that runs alone
    TIMERS, WAITERS                     the suspended jobs: by deadline, and by each topic that they wait for
    FAILING                             the unfinished jobs that have an error, for operators
    ORDER_GROUPS, GROUP_HEADS           the unfinished jobs of each `ordered_by` value, and the first of them
    CALLS, CALLERS, LOOKUPS             the calls: by job, by effect or step, and by when a worker should check them
    EVENTS                              the values that were delivered to each job
    SUBMISSIONS, CHILDREN               the delays and parents of operations, and each job's children
    LABELS, LABELLED                    each job's labels, and each label's jobs
    LIMITS, HOLDERS, SATURATED          the counts of limits: by name, by the owners of their slots, and with waiters
    PAUSES, RETIRED, SCHEDULES          the state of handlers and effects
    EXPIRY                              direct calls and tombstones by time, nested calls, and what is left of deleted jobs

One job, from start to end:

1. `submissions` appends an operation. The job now exists, but has no record. It is in its handler's *backlog*.
2. If the handler has `ordered_by` or `priority`, `intake` records the job, in `READY` or behind others of its group.
3. `queue` chooses the job, from `READY` or straight from the backlog, and *claims* it: the job is now in `CLAIMS`.
4. An `execution` loads the job's `history` and the handler runs. `calls`, `step_calls`, `waits` and `actions` record
   each of its calls in `CALLS`. Each of those commits conflicts unless the claim is still the job's last record, so no
   effect starts after a cancellation or a takeover.
5. The handler has to wait. `changes` ends the execution, which puts the job into `TIMERS` and `WAITERS`.
6. The commit that changes one of its topics, or one of the `sweeps`, wakes the job. It is in `READY` again.
7. The job is claimed again and the handler runs from the top. `replay` keeps it on the recorded path.
8. The handler returns. `changes` records the result, and wakes the next job of the group and any job that waits for it.
9. With `retention`, `maintenance.retention` later deletes the job and its operation, and leaves a tombstone for its ID.
"""
