"""The problems that don't belong to one cursor. Each module yields those of one subject, and only reads.

survey    what the modules share: the counts of a status, and how much more they may read
storage   a pending upgrade, a full disk, the mirror and the outbox
restores  an unconfirmed restore, what it holds, and the effects that are missing since
effects   uncertain, hung and duplicate effects
failures  permanent failures, and the effects that keep failing or keep being unwanted
timers    failing, held and late timers
"""
