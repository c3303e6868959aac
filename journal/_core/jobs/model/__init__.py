"""What a job is, and how to read one. Every other folder of `jobs` builds on this one.

declarations  the options of handlers, effects, steps and limits, and the state that the jobs of one app share
states        the transitions of a job's status and its place in the queue; only this module writes job records
reading       finds jobs, including those that have no record yet, and their calls
reactions     the types that a reaction lists, its copies of events, and the IDs of its jobs
families      the family of a job, which a restore holds as a whole
handover      chooses another worker for a job that this code cannot read or replay
publications  the values that a job has published
topics        the state of the messages and jobs that a job can wait for
"""
