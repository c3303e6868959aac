"""One execution of a handler, and the calls that it makes.

    execution    the state that the calls of one execution share, and the ways in which it can end
    history      what earlier executions have recorded
    branches     keeps the tasks and threads of a replay on the recorded path, and in the recorded order
    path         parks a job whose replay has left that path
    recording    writes the record of a call; in a job, only while the claim is valid
    blocking     the one way in which a call waits; the job is suspended once every branch is blocked
    retries      counts attempts, schedules the next one, and holds what all calls of effects share

There is one module for each kind of call:

    calls        an effect in a job
    step_calls   a step in a job
    waits        a sleep, or a wait for a message or for other jobs; also `App.patched`
    submissions  a submission, in a job or outside
    actions      a handler's `deliver`, `cancel` or `retry`
    direct       an effect or step outside a job

To add a reason for waiting, add it to `WaitReason` in `journal._format.records`, and pass a `Wait` to `blocking.block`.
The wait ends at its deadline, or when one of its topics changes. See `Topic` in `journal._format.job_index`.
"""
