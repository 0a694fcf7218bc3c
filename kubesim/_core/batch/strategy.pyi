TRIAL_NEVER: int
TRIAL_IF_TIGHT: int
TRIAL_ALWAYS: int

class Strategy: ...
