"""Type stubs for the interface that decides which jobs of a batch queue start. strategy.pyx has the documentation."""

# Whether a job needs a trial, which is a dry run of the scheduler, to find out if it fits.
TRIAL_NEVER: int
TRIAL_IF_TIGHT: int
TRIAL_ALWAYS: int

class Strategy: ...
