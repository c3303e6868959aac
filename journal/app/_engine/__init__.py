"""Jobs: the rules by which handlers run. `journal.app` adds the threads and calls the application's code.

Each folder imports only from those below it:

    queries    searches for jobs, audits and the causes of failures
    retention  the deletion of finished jobs
    services   a worker's background duties
    running    one execution of a handler, and its calls
    queue      schedules, the intake of new jobs, and claims
    changes    endings, cancellations, retries, messages and late outcomes
    limits     concurrency and rate limits, and pauses
    model      declarations, and the facts about a job that several folders need

All of them build on `journal._core.stored_jobs`, which reads jobs and has their state machine.

A job's state is its last `JobRecord`. Every change is a transition of `stored_jobs.states`, which appends a record and
conflicts if the job has changed since it was read. `journal._format.job_index` derives these tables from the records:

    JOBS, JOB_STATUSES, FINISH_TIMES    every recorded job: by identity, by status, and by the time it finished
    READY                               the jobs that a worker may claim, in the order in which it should
    CLAIMS, ISOLATED                    the jobs that a worker is executing, and the one that runs alone
    TIMERS, WAITERS                     the suspended jobs: by deadline, and by each topic that they wait for
    SLEEPERS                            instead of those, the jobs that only sleep: by handler and deadline
    FAILING                             the unfinished jobs that have an error, for operators
    ORDER_GROUPS, GROUP_HEADS           the unfinished jobs of each `ordered_by` value, and the first of them
    CALLS, CALLERS, LOOKUPS             the calls: by job, by effect or step, and by when a worker should check them
    MESSAGES, PUBLISHED                 the values that were delivered to each job, and those that it has published
    SUBMISSIONS, CHILDREN               the delays and parents of jobs, and each job's children
    LABELS, LABELLED                    each job's labels, and each label's jobs
    LIMITS, SATURATED                   the counts of limits: by name, and with waiters
    PAUSES, RETIRED, SCHEDULES          the state of handlers and effects
    EXPIRY                              direct calls and tombstones by time, and what is left of deleted jobs

One job, from start to end:

1. `running.submissions` appends the job's input. The job now exists without a record, in its handler's *backlog*.
2. If the handler has `ordered_by` or `priority`, `queue.intake` records the job, in `READY` or behind others.
3. `queue.choosing` takes the job from `READY` or from the backlog, and `queue.claims` *claims* it: it is in `CLAIMS`.
4. `running.lifecycle` loads the job's history and the handler runs. The other modules of `running` record
   each of its calls in `CALLS`. Each of those commits conflicts unless the claim is still the job's last record, so no
   effect starts after a cancellation or a takeover.
5. The handler has to wait. `changes.endings` ends the execution, which puts the job into `TIMERS` and `WAITERS`.
6. The commit that changes one of its topics, or one of the `services`, wakes the job. It is in `READY` again.
   A job that only sleeps and has no priority skips this step: it is in `SLEEPERS`, and is claimed from there.
7. The job is claimed again and the handler runs from the top. `running.branches` keeps it on the recorded path.
8. The handler returns. `changes.endings` records the result, and wakes the next job of the group and any waiters.
9. With `retention`, `retention.scans` later deletes the job and its input, and leaves a tombstone for its ID.
"""
