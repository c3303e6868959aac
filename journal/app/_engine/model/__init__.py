"""An app's declarations, and the facts about a job that several folders of the engine need.

declarations  the options of handlers, effects, steps and limits, and the state that the jobs of one app share
families      groups the related jobs that could repeat each other's effects after a restore
handover      chooses another worker for a job that this code cannot read or replay
publications  the values that a job has published
job_holds     finds the calls in the old logs that keep a job from starting an effect after a restore
"""
