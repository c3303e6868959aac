"""The rules for a worker's background duties. None of them runs a handler.

    timers        wakes the jobs whose deadlines have passed, or whose limits have room again
    rescue        releases the jobs of dead workers
    topics        wakes the jobs that wait for something that no commit announces
    hold_notices  wakes the jobs whose hold after a restore may have ended
    deployments   applies changed or removed limits and effects to the jobs that wait for them
    lookups       finds the effects that a worker has to look up or resend
    read_models   decides where a read model continues, and moves its cursor

A duty is a generator that handles a bounded batch. It runs under `states.sweep`, so the worker sees what it has
written.
To add one, add a module here, and a line to `Services.listing` in `journal.app.worker.services`. That list shows
everything that a worker does besides running jobs, and how often.
"""
