"""Finding out what a restore has lost, and confirming the restore so that effects can run again.

    confirmation      checks the arguments, stores what the old logs show, and then the confirmation
    lost_effects      summarizes the log lines of each effect that the backup lacks
    loss_finder       finds the events and decisions that each stream or consumer has lost
    logged_names      refuses a lost request's line if its stream or ID contradicts its digest
    lost_work         stores those losses, which holds their streams, and works out which of them are back
    release           ends the holds
    log_coverage      finds the gaps in the old logs, which can prevent the first confirmation

`confirmation`, `lost_work` and `release` do no I/O. The other modules may, because they work on log files through
`journal._ops.audit`. `journal._base.primitives.holds` describes what a hold prevents.

For what happens to an effect after the confirmation, see `journal._engine.effects.after_restore`. Copying the backup
into place is the job of `journal._backends`.
"""
