"""How a job gets from its submission to a worker.

schedules      submits a job for each tick of a schedule
relay          copies each event into the streams of its reactions
privacy        makes a handler's stream private
intake         saves an app's declarations, and records the new jobs that have an order, a priority or a debounce
lanes          a worker's cached view of the jobs that it could claim
claims         chooses the next jobs of a worker, and claims them
direct_claims  claims the jobs of reactions in the commit that creates them
"""
