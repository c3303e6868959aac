"""What every process must respect if the journal has jobs, even without an `App`. Nothing here runs a job.

reading       finds jobs, including those that have no record yet, and their calls
states        the transitions of a job's status and its place in the queue; only this module writes job records
topics        the state of the messages and jobs that a job can wait for
reactions     the types that a reaction lists, its copies of events, and the IDs of its jobs
copies        finds the copies of an event in the jobs of reactions
"""
