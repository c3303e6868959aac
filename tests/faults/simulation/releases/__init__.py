"""A service whose releases rename, insert and remove steps, or give one a random key, while events are unfinished.

The providers know an effect by its logical step, whatever its key. No step may be done twice or lost, and an event may
only stop as "orphaned" if nothing tells its release from a rename. A programmer then follows the advice. To run only
this part of the consumers' simulation, name it `releases`.

    programs   the steps of a release, and the changes that the next one can make
    books      what the providers have done, and the faults of their requests
    replays    what an event has begun, compared with what a release asks for
    advice     what the programmer and the operator do about a stop
    workload   the releases, their runs, and the runs that follow once the faults have ended

Releases can overlap, so two processes with different keys may take the same event at the same moment under one name.
So may two processes of a release that has a random key.

One kind of history does repeat an effect, because no rule on the stored data can tell it from a correct program. It
isn't generated unless you pass the setting "hidden-renames": a release renames an event's last begun step, after an
earlier release has inserted and run a step in front of it. That looks like the removal of a finished step, followed by
the next step. So does a rename that also moves a step to the end, or turns such a list into a generator, and releases
don't do either.
"""
