"""What every process must respect if the journal has jobs, even without an `App`. Nothing here runs a job.

    reading    finds jobs, including those that have no record yet, and their calls
    needs      checks whether a job still needs a record that is about to be removed
    states     the transitions of a job's status and its place in the queue; only this module writes job records
    waking     wakes a job in the commit that resolves its effect or delivers its message
    topics     the state of the messages and jobs that a job can wait for
    reactions  the types that a reaction lists, its copies of events, and the IDs of its jobs
    copies     finds the copies of an event in the jobs of reactions

These rules cannot be hooks that an `App` registers. An operator's script has no `App`, and its `prune_effects` must
still keep the effects that a job will replay. `.importlinter` lists the modules that may import this package.
"""
