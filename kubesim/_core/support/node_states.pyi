from typing import Any

def sum_by_state(steps_X: Any, sorted_X: Any, is_last_X: Any, first_state_N: Any, present_E: Any) -> Any: ...
def sum_by_time(values_E: Any, first_state_N: Any, time_index_E: Any, time_count: int) -> Any: ...
def counts_up_to(events: Any, time_T: Any) -> Any: ...
def mean_stranded(
    size_VR: Any,
    pods_VR: Any,
    size_E: Any,
    allocated_RE: Any,
    shared_GE: Any,
    cpus: Any,
    memories: Any,
    request_KR: Any,
    fitting_KC: Any,
    gpu: int,
    whole: int,
) -> Any: ...
