"""What a job is, and how to read one. Every other folder of `jobs` builds on this one.

declarations  the options of handlers, effects, steps and limits, and the state that the jobs of one app share
families      the family of a job, which a restore holds as a whole
handover      chooses another worker for a job that this code cannot read or replay
publications  the values that a job has published
job_holds     finds the logged calls that hold a job
"""
