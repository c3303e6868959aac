"""How a job gets from its submission to a worker.

schedules       submits a job for each tick of a schedule
relay           copies each event into the streams of its reactions
privacy         makes a handler's stream private
intake          saves an app's declarations, and records the new jobs that have an order, a priority or a debounce
view            what one worker knows about the queue, and the survey that reads it
lanes           the cached jobs that the worker could claim; `lane_table` has the lanes of all its handlers
due_times       when the worker next has to look at timers and sleeping jobs
choosing        chooses the worker's next jobs from its lanes
claims          claims the chosen jobs, in the commit that records how others have ended
limited_claims  claims the jobs of handlers that have limits, or puts them in line
direct_claims   claims the jobs of reactions in the commit that creates them
"""
