"""Timers: events that the journal stores now and appends later.

The journal never drops a timer, and fires it once, when its clock says that the timer is due. Commands set and cancel
timers in their own commits. A command's key therefore makes a retry harmless, and its log line shows what a restore has
lost. Firing appends the event and removes the timer in one commit, so any number of processes can try it at once.

These are the modules, from the highest layer to the lowest:

    polling     finds the timers that are due, for `recover`, for consumers and for `fire_timers`
    firing      appends their events, and records their failures
    releasing   ends the holds that protect timers from a wrong clock
    cron        computes ticks, and declares recurring timers
    setting     collects the timers that a command sets and cancels
    reports     lists timers in their public form
    checking    finds the timers that damage keeps from firing
    permission  decides whether a handle may fire a timer
    rows        reads and writes timers, keeps their queues in step, and has the limits for a stream

This package does no I/O, and gets the time from `Context.now`. The thread that polls is in `journal._engine.runtime`.
"""
