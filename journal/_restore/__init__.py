"""Finding out what a restore has lost, and confirming the restore so that effects can run again.

    confirmation      checks the arguments, stores what the old logs show, and then the confirmation
    lost_effects      summarizes the log lines of each effect that the backup lacks
    lost_actions      finds the skips, pauses and other operator actions that the restore has undone
    lost_resolutions  decides which of the lost resolutions are safe to repeat
    log_coverage      finds the gaps in the old logs

The old logs can also prevent the first confirmation: `lost_effects.read_logged` passes their lines through
`log_coverage.check_coverage` and `lost_actions.check_actions`, and either one may raise.

`confirmation` does no I/O. The other modules may, because they work on log files through `journal._audit`.

For what happens to an effect after the confirmation, see `journal._effects.after_restore`. Copying the backup into
place is the job of `journal._backends`.
"""
