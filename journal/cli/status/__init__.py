"""`journal status`: a headline, a section for each problem, and a table of the consumers.

command      the options, the JSON, and the order of the sections
report       what the sections share: the journal, the length of lists, and the advice that was already given
storage      a full disk, the mirror and the outbox
restores     an unconfirmed restore, and the effects that are missing since a restore
consumers    the consumers that are stuck, delayed, paused or not running
parked      the consumers' parked events
effects      uncertain, hung and duplicate effects, and permanent failures
resolutions  the `journal resolve` commands that work for an effect or a group
timers       failing, held and late timers

The headline and most advice come from `journal._ops.reports`, because the web interface shows them too.
"""
