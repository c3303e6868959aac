"""One execution of a handler, and the calls that it makes. Start with docs/internals/replay.md.

    execution     the state that the calls of one execution share, and the ways in which it can end
    lifecycle     what it does before and after the handler runs; `handing_over` may pass the job to another worker
    uses          the things that an execution counts
    history       what earlier executions have recorded
    branches      keeps the tasks and threads of a replay on the recorded path, and in the recorded order
    ordering      gives each outcome its place in that order
    withholding   notes the calls that the handler cancels, and holds them back in a replay
    matching      gives each call of an effect or step its key, and finds the recorded call that it repeats
    path          parks a job whose replay has left that path
    cancellation  chooses the call that raises `Cancelled`
    recording     writes the record of a call; in a job, only while the claim is valid
    blocking      how a call waits; the job is suspended once every branch is blocked
    hold_checks   after a restore, blocks an effect until the later calls in the old logs have been made again
    short_waits   before that, keeps an effect in its process while a full limit frees slots quickly
    retries       counts attempts, tells how one has failed, and schedules the next
    base_call     what all calls of effects and steps share
    job_calls     what those calls share if a handler makes them

There is one module for each kind of call:

    calls         an effect in a job
    step_calls    a step in a job
    command_calls a command that a handler executes; `refusals` stores the exception that refuses it
    waits         a sleep, or a wait for a message or for other jobs; also `App.patched`
    submissions   a submission, in a job or outside
    action_calls  a handler's `deliver`, `cancel` or `retry`
    publishing    `App.publish`
    direct_calls  an effect or step outside a job
    reuse         a key that retention has deleted, or should have forgotten

A job that `hold_checks` blocks is parked once its other branches are idle. It waits for one of the logged calls, for
the release of its function, or for the next confirmation. The commit that parks it checks that none of these has
happened meanwhile. When one does, `services.hold_notices` wakes the job, which replays and checks again.

To add a reason for waiting:

1. Add it to `WaitReason` in `journal._format.records`. Older releases cannot wake such a job, so it needs a new format.
2. Pass a `Wait` to `blocking.block`, so that the handler's other branches go on. Use `Execution.wait` only if the whole
   job has to stop at once, as it does for a retry.
3. Give the `Wait` a deadline, or a `Topic` from `journal._format.job_index`. If no commit announces the change of a new
   topic, check it in `services.topics`.
"""
